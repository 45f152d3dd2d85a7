"""The catalog stores a token's rules as text, so each release must read them like the last."""

import json

import pytest

from agent.model.entries import TokenEntry
from agent.store.writes import PutToken
from tests.support.forwarding import KEY, server

pytestmark = pytest.mark.slow

ACLS = {"acl_datacenter": "dc1", "acl_default_policy": "allow", "acl_master_token": "master"}
DENY = 'key "secret" { policy = "deny" }'
ACCEPTED_BY_0_9_3 = [
    DENY,
    'key"secret"{policy="deny"},',
    'key = { secret = { policy = "deny" } }',
    r'key "\x73\145\u0063ret" { policy = "deny" }',
    f"\ufeff# /*\r\n{DENY} // */\r\n",
    f'/* key "open" {{ policy = "deny" }} **/ {DENY} /**/',
    rf'key "c:\\" {{ policy = "read" }} {DENY}',
    f'key "/*" {{ policy = "read" }} {DENY} key "*/" {{ policy = "read" }}',
    'key "${a "}" { policy = "read" } ' + DENY,
    f"a = <<END\n  END\n{DENY}\nb = <<END\nEND",
    f"a = <<-\ntext\n-\n{DENY}",
    f"version = 1{DENY}",
]


@pytest.fixture
async def agent():
    async with server("one", "dc1", KEY, bootstrap=True, **ACLS) as one:
        yield one


async def store_unchecked(agent, rules):
    await agent.store.write(PutToken(TokenEntry(id="app", rules=rules)))


async def test_rules_that_0_9_3_stored_keep_their_rights(agent):
    for rules in ACCEPTED_BY_0_9_3:
        await store_unchecked(agent, rules)
        assert (await agent.put("/v1/kv/open?token=app")).status == 200, rules
        assert (await agent.put("/v1/kv/secret?token=app")).status == 403, rules


async def test_stored_rules_that_no_longer_parse_grant_nothing_until_they_are_updated(agent):
    await store_unchecked(agent, f"a = true{DENY}")  # 0.9.3 split `truekey` into two words

    refusal = await agent.put("/v1/kv/open?token=app")
    assert refusal.status == 500
    assert "ACL rule compilation failed" in refusal.text
    assert (await agent.get("/v1/kv/open?token=master")).status == 404

    update = json.dumps({"ID": "app", "Rules": DENY}).encode()
    await agent.put("/v1/acl/update?token=master", update)
    assert (await agent.put("/v1/kv/open?token=app")).status == 200
