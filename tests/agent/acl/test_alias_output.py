"""An alias check mirrors any status, but quotes only what its ACL token may read. In virtual time."""

import asyncio

import pytest

from agent.check_runners.runners import ALIAS_INTERVAL
from agent.config.parse import parse
from tests.agent.acl.test_resolver import ACLS, put
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, SERVER, encrypted

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

WEB = 'service "web" { policy = "write" }'
READS_DB = 'service "db" { policy = "read" }'
READS_NODE = 'node "one" { policy = "read" }'
WITHHELD = "Aliased check failing"
QUOTED = 'Aliased check "disk" failing: private'


@pytest.fixture
async def one():
    settings = {"acl_master_token": "master", **SERVER, **ACLS, **encrypted(KEY)}
    async with running("one", bootstrap=True, **settings) as one:
        await eventually(lambda: one.agent.serving_store is not None)
        await put(one, "agent/service/register", {"ID": "db-1", "Name": "db"})
        yield one


async def add_alias(one, rules, token="web", **keys):  # noqa: S107
    await put(one, "acl/update", {"ID": token or "anonymous", "Rules": f"{WEB} {rules}"})
    service = {"Name": "web", "Check": {"CheckID": "alias", "AliasService": "db-1", **keys}}
    assert (await put(one, "agent/service/register", service, token)).status == 200


async def warn(one, service_id="db-1"):
    """Add a check with a warning, and return the alias's output once it mirrors that."""
    check = {"Name": "disk", "ServiceID": service_id, "TTL": "1h", "Status": "passing"}
    await put(one, "agent/check/register", check)
    await one.put("/v1/agent/check/warn/disk?note=private&token=master")
    await eventually(lambda: alias(one).status == "warning")
    return alias(one).output


def alias(one):
    return one.agent.local.checks.get("alias").entry


@pytest.mark.parametrize(
    ("rules", "service_id", "output"),
    [
        (READS_NODE, "db-1", WITHHELD),
        (READS_DB, "db-1", QUOTED),
        (READS_DB, "", WITHHELD),
        (READS_NODE, "", QUOTED),
    ],
)
async def test_the_registering_token_decides(one, rules, service_id, output):
    await add_alias(one, rules)
    assert await warn(one, service_id) == output


@pytest.mark.parametrize(("rules", "output"), [("", WITHHELD), (READS_DB, QUOTED)])
async def test_a_client_without_a_token_is_anonymous(one, rules, output):
    await add_alias(one, rules, token="")
    assert await warn(one) == output


async def test_naming_the_own_node_makes_no_difference(one):
    one.agent.local.use_catalog(one.http.ask)
    await add_alias(one, "", AliasNode="ONE")
    assert await warn(one) == WITHHELD


async def test_the_quote_follows_the_tokens_rights(one):
    await add_alias(one, "")
    await warn(one)

    await put(one, "acl/update", {"ID": "web", "Rules": f"{WEB} {READS_DB}"})
    await eventually(lambda: alias(one).output == QUOTED, within=2 * ALIAS_INTERVAL)
    await put(one, "acl/destroy/web", {})
    await eventually(lambda: alias(one).output == WITHHELD, within=2 * ALIAS_INTERVAL)

    assert alias(one).status == "warning"


async def test_a_silent_server_withholds_the_quote_but_not_the_status(one, monkeypatch):
    await add_alias(one, READS_DB)
    grant = one.agent.acl.grant

    async def hang(token, patience=None):
        if token == "web":
            await asyncio.Event().wait()
        return await grant(token, patience)

    monkeypatch.setattr(one.agent.acl, "grant", hang)

    assert await warn(one) == WITHHELD


async def test_a_configured_alias_quotes_without_a_token(one):
    text = 'check { id = "alias" name = "alias" alias_service = "db-1" }'
    one.agent.local.follow(one.agent.config.replace(checks=parse(["-dev", f"-hcl={text}"]).checks))
    assert await warn(one) == QUOTED
