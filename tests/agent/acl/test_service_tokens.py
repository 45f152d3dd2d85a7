"""A configured check uses the token of its service. Its status outlasts that token."""

import uuid
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from agent.check_runners.alias import ask_catalog
from agent.config.parse import parse
from agent.local.anti_entropy.catalogs import STATUS_PATH, CatalogRefusedError, ForwardedCatalog
from agent.model.entries import Registration, Status
from agent.model.registrations import registration_data
from tests.agent.acl.test_resolver import ACLS, APP, certificates, primary, put  # noqa: F401
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, encrypted, join
from tests.support.tls import PROVED

pytestmark = pytest.mark.slow

NODE = 'node "web-1" { policy = "write" } service "" { policy = "read" }'
WEB = 'name = "web" token = "app"'
TTL = 'id = "c" name = "c" ttl = "1h" status = "passing"'
SEES_NODE = 'node "db-1" { policy = "read" }'
SEES_ALL = SEES_NODE + ' service "db" { policy = "read" }'


@pytest.fixture
def leader(primary):  # noqa: F811
    return primary


@pytest.fixture
def client(leader, certificates):  # noqa: F811
    @asynccontextmanager
    async def start(text):
        await put(leader, "acl/create", {"ID": "agent", "Rules": NODE})
        config = parse(["-dev", f"-hcl={text}"])
        settings = {"services": config.services, "checks": config.checks, **encrypted(KEY), **ACLS}
        tls = certificates.settings(**PROVED)
        async with running("web-1", tls=tls, acl_agent_token="agent", **settings) as one:
            await join(one, leader)
            await eventually(lambda: one.agent.sync.in_step, within=60)
            yield one

    return start


async def fail_until_not_passing(one, leader):
    target = "/v1/health/service/web?passing&token=master"
    answer = await leader.get(target)
    assert answer.json
    assert (await put(one, "agent/check/fail/c", {})).status == 200
    while answer.json:
        assert one.agent.sync.refusals() == []
        answer = await leader.get(f"{target}&index={answer.index}&wait=1s")


@pytest.mark.parametrize(
    "text",
    [
        f"service {{ {WEB} check {{ {TTL} }} }}",
        f'service {{ {WEB} check {{ {TTL} token = "outdated" }} }}',
        f'service {{ {WEB} }} check {{ {TTL} service_id = "web" }}',
    ],
    ids=["inside", "with a refused token", "beside"],
)
async def test_a_failed_service_stops_passing(leader, client, text):
    async with client(text) as one:
        await fail_until_not_passing(one, leader)


async def test_the_agents_token_still_writes_when_the_services_is_destroyed(leader, client):
    async with client(f"service {{ {WEB} check {{ {TTL} }} }}") as one:
        await put(leader, "acl/update", {"ID": "agent", "Rules": f"{NODE} {APP}"})
        await put(leader, "acl/destroy/app", {})
        await fail_until_not_passing(one, leader)


@pytest.fixture
async def revoked(leader, client):
    """An agent with a passing service, whose token no longer exists."""
    async with client(f"service {{ {WEB} port = 80 check {{ {TTL} }} }}") as one:
        await put(leader, "acl/destroy/app", {})
        yield one


def stored(leader):
    return leader.store.catalog.check("web-1", "c")


def own_write(leader, *checks, **node):
    entry = replace(leader.store.catalog.node_entry("web-1"), **node)
    return Registration(node=entry, checks=checks, keep_node=True)


async def test_a_service_with_a_revoked_token_fails_and_passes_again(leader, revoked):
    await revoked.put("/v1/agent/check/fail/c?token=master&note=down")
    await eventually(lambda: stored(leader).status == "critical")
    assert stored(leader).output == "down"

    await put(revoked, "agent/check/pass/c", {})

    await eventually(lambda: stored(leader).status == "passing")


async def test_a_refused_new_port_lets_the_old_one_fail_but_not_pass(leader, revoked):
    check = {"CheckID": "c", "TTL": "1h", "Status": "critical"}
    service = {"Name": "web", "Port": 81, "Token": "app", "Check": check}
    await put(revoked, "agent/service/register", service)
    await put(revoked, "agent/check/fail/c", {})
    await eventually(lambda: stored(leader).status == "critical")

    await put(revoked, "agent/check/pass/c", {})
    await revoked.agent.sync.wait_synced()

    assert stored(leader).status == "critical"
    assert leader.store.catalog.service("web-1", "web").port == 80


async def test_a_server_without_the_route_leaves_the_refusal(leader, revoked, monkeypatch):
    monkeypatch.setattr("agent.local.anti_entropy.catalogs.STATUS_PATH", "/v1/internal/unknown")

    await put(revoked, "agent/check/fail/c", {})
    await revoked.agent.sync.wait_synced()

    assert revoked.agent.sync.refusals() == [("check", "c", "Permission denied")]
    assert revoked.agent.sync.in_step
    assert stored(leader).status == "passing"


async def test_a_client_with_the_nodes_token_writes_no_status(leader, revoked):
    body = registration_data(own_write(leader, replace(stored(leader), status=Status.CRITICAL)))

    for one in (leader, revoked):
        for path in ("catalog/register", STATUS_PATH.removeprefix("/v1/")):
            assert (await put(one, path, body, "agent")).status == 403

    assert stored(leader).status == "passing"


async def test_an_agent_writes_only_the_status_of_its_existing_checks(leader, revoked):
    config, before = revoked.agent.config, stored(leader)
    catalog = ForwardedCatalog(revoked.agent.forwarder, lambda: config)
    failing = replace(before, status=Status.CRITICAL, name="other", notes="other")

    with pytest.raises(CatalogRefusedError, match="no node with this ID"):
        await catalog.write_status(own_write(leader, failing, id=str(uuid.uuid4())))
    with pytest.raises(CatalogRefusedError, match="Permission denied"):
        await catalog.write_status(own_write(leader, failing, node="one"))
    new, moved = replace(failing, check_id="new"), replace(failing, service_id="")
    await catalog.write_status(own_write(leader, new, moved))
    assert (stored(leader), leader.store.catalog.check("web-1", "new")) == (before, None)

    await catalog.write_status(own_write(leader, failing))

    after = stored(leader)
    assert after == replace(before, status=Status.CRITICAL, modify_index=after.modify_index)


async def test_a_clients_check_does_not_borrow_the_token():
    async with running(services=parse(["-dev", f"-hcl=service {{ {WEB} }}"]).services) as one:
        check = {"Name": "c", "TTL": "1h", "ServiceID": "web"}
        assert (await put(one, "agent/check/register", check, "")).status == 200
        assert one.agent.local.service_token("c") == ""


@pytest.mark.parametrize(
    ("of_service", "anonymous"),
    [(SEES_ALL, ""), (SEES_ALL, SEES_NODE), (SEES_NODE, SEES_ALL), (None, SEES_ALL)],
    ids=["only the service's", "the service's sees more", "it sees less", "it is destroyed"],
)
async def test_an_alias_sees_what_either_token_may_read(leader, monkeypatch, of_service, anonymous):
    monkeypatch.setattr("agent.check_runners.runners.ALIAS_INTERVAL", 0.05)
    check = {"Name": "disk", "ServiceID": "db", "Status": "warning"}
    node = {"Node": "db-1", "Address": "127.0.0.9", "Service": {"Service": "db"}, "Check": check}
    await put(leader, "catalog/register", node)
    await put(leader, "acl/update", {"ID": "anonymous", "Rules": anonymous})
    if of_service is None:
        await put(leader, "acl/destroy/app", {})
    else:
        await put(leader, "acl/update", {"ID": "app", "Rules": of_service})
    config = parse(["-dev", f'-hcl=service {{ {WEB} check {{ id = "c" alias_node = "db-1" }} }}'])
    local = leader.agent.local
    local.use_catalog(leader.http.ask)

    local.follow(leader.agent.config.replace(services=config.services))

    await eventually(lambda: local.checks.get("c").entry.output)
    assert local.checks.get("c").entry.status == "warning"


async def test_an_alias_with_its_own_token_reads_only_with_that():
    """A narrow token may be meant to hide the other services of the aliased node."""
    text = 'check { name = "c" alias_node = "db-1" token = "narrow" }'
    (check,) = parse(["-dev", f"-hcl={text}"]).checks
    ask = AsyncMock(return_value=SimpleNamespace(status=403))

    await ask_catalog(check, ask, "wide")

    assert {call.args[1] for call in ask.call_args_list} == {"narrow"}
