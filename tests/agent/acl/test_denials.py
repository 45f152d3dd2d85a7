"""A denial in a token's rules is obeyed, or else the rules are refused."""

import json

import pytest

from agent.model.entries import TokenEntry
from agent.store.writes import PutToken
from tests.support.forwarding import KEY, server

pytestmark = pytest.mark.slow

ACLS = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
APP = 'key "app/" { policy = "write" }'
OBEYED = [
    f'{APP} key_prefix "app/secret/" {{ policy = "deny" }}',
    f'Key_Prefix "app/secret/" {{ Policy = "Deny" }} {APP}',
    f'{APP} key "app/secret/" {{ policy = "read" }} key_prefix "app/secret/" {{ policy = "deny" }}',
    f'{APP} key_prefix "app/secret/" {{ policy = "deny" }} key_prefix "" {{ policy = "write" }}',
    '{"key": {"app/": {"policy": "write"}}, "key_prefix": {"app/secret/": {"policy": "deny"}}}',
]
HARMLESS = [
    'key_prefix "" { policy = "deny" }',
    'acl = "deny" mesh = "deny" peering = "deny"',
    'service "" { policy = "read" intentions = "deny" }',
    'service_prefix "" { policy = "read" intentions = "deny" }',
    'key_prefix = "read"',
]
UNREADABLE = {
    'keys "app/secret/" { policy = "deny" }': "keys",
    'key "app/secret/" { policy = "read" polcy = "deny" }': "key.polcy",
    'key_prefix "app/secret/" { polcy = "deny" }': "key_prefix.polcy",
    'key_prefix "app/secret/" { policy = "denied" }': "key_prefix",
    'key_prefix { policy = "deny" }': "key_prefix",
    'namespace "default" { key_prefix "app/secret/" { policy = "deny" } }': "namespace",
}
EXAMPLE = 'key "app/" { policy = "deny" }'


@pytest.fixture
async def agent():
    async with server("one", "dc1", KEY, bootstrap=True, **ACLS) as one:
        yield one


async def save(agent, action, rules, token="app"):  # noqa: S107
    body = json.dumps({"ID": token, "Rules": rules}).encode()
    return await agent.put(f"/v1/acl/{action}?token=master", body)


async def store_as_0_9_8(agent, rules, **fields):
    await agent.store.write(PutToken(TokenEntry(id="app", rules=rules, **fields)))


async def writable(agent, token="app"):  # noqa: S107
    keys = ("app/a", "app/secret/db", "other")
    return [key for key in keys if (await agent.put(f"/v1/kv/{key}?token={token}")).status == 200]


@pytest.mark.parametrize("rules", OBEYED)
async def test_a_deny_in_a_newer_rule_is_obeyed_however_the_token_came_about(agent, rules):
    await store_as_0_9_8(agent, rules)
    clone = (await agent.put("/v1/acl/clone/app?token=master")).json["ID"]
    await save(agent, "create", rules, "created")
    await save(agent, "update", rules, "updated")

    for token in ("app", clone, "created", "updated"):
        assert await writable(agent, token) == ["app/a"], token
    assert (await agent.get("/v1/kv/app/secret/db?token=app")).status == 403
    assert (await agent.ask("DELETE", "/v1/kv/app/?recurse&token=app")).status == 403


@pytest.mark.parametrize("extra", HARMLESS)
async def test_a_deny_that_takes_nothing_away_is_accepted(agent, extra):
    for action in ("create", "update"):
        assert (await save(agent, action, f"{APP} {extra}")).status == 200
    assert (await agent.put("/v1/acl/clone/app?token=master")).status == 200
    assert await writable(agent) == ["app/a", "app/secret/db"]


@pytest.mark.parametrize(("extra", "name"), UNREADABLE.items())
async def test_a_deny_that_cannot_be_obeyed_is_not_saved(agent, extra, name):
    for action in ("create", "update"):
        refusal = await save(agent, action, f"{APP} {extra}")
        assert refusal.status == 400
        assert f'a deny in "{name}" would be ignored, so nothing was saved' in refusal.text
    assert await writable(agent) == []

    assert f"remove it, or write it like {EXAMPLE}" in refusal.text
    await save(agent, "create", APP)
    assert await writable(agent) == ["app/a", "app/secret/db"]
    await save(agent, "create", f"{APP} {EXAMPLE.replace('app/', 'app/secret/')}")
    assert await writable(agent) == ["app/a"]


@pytest.mark.parametrize("extra", UNREADABLE)
async def test_a_stored_deny_that_cannot_be_obeyed_stops_the_token_until_its_update(agent, extra):
    await store_as_0_9_8(agent, f"{APP} {extra}")

    refusal = await agent.get("/v1/kv/app/secret/db?token=app")
    assert refusal.status == 403
    assert "until `gossip acl update -rules` replaces its rules" in refusal.text
    assert (await agent.put("/v1/acl/clone/app?token=master")).status == 400

    await save(agent, "update", f"{APP} {EXAMPLE.replace('app/', 'app/secret/')}")
    assert await writable(agent) == ["app/a"]


async def test_the_unused_rules_of_a_stored_management_token_lock_nobody_out(agent):
    await store_as_0_9_8(agent, next(iter(UNREADABLE)), management=True)
    assert (await agent.get("/v1/acl/list?token=app")).status == 200
