"""The gauge that names failed members, its bound, and a token's rights."""

import json
import re

import pytest

from agent.monitoring.metrics import sources
from gossip import MemberStatus
from tests.support.agents import HASTY, eventually, running
from tests.support.forwarding import KEY, encrypted, join, server
from tests.support.metrics import JSON, scrape

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]


async def failed(agent, token=""):
    """Return the values of the LAN pool by member."""
    pattern = re.compile(r'gossip_failed_members\{pool="lan",member="(.*)"\}')
    series = (await scrape(agent, token)).items()
    return {found[1]: value for name, value in series if (found := pattern.fullmatch(name))}


async def fail(agent, name):
    async with running(name, server=False, **encrypted(KEY)) as member:
        await join(member, agent)
        await eventually(lambda: agent.agent.cluster.member(name))
    await eventually(
        lambda: agent.agent.cluster.member(name).status is MemberStatus.FAILED, within=60
    )


async def test_the_first_and_the_latest_failures_are_named_and_the_rest_counted(monkeypatch):
    monkeypatch.setattr(sources, "MAX_FAILED", 2)
    async with server("lead", "dc1", KEY, bootstrap=True, pool=HASTY) as lead:
        assert await failed(lead) == {"": 0}
        await fail(lead, "c")
        assert await failed(lead) == {"c": 1, "": 0}
        for name in "adb":
            await fail(lead, name)
            assert (await failed(lead)).keys() == {"c", name, ""}
        assert await failed(lead) == {"c": 1, "b": 1, "": 2}

        await lead.put("/v1/agent/force-leave/c")

        await eventually(lambda: lead.agent.cluster.member("c").status is MemberStatus.LEFT)
        assert await failed(lead) == {"a": 1, "b": 1, "": 1}


async def test_members_that_a_token_may_not_read_are_only_counted():
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    rules = json.dumps({"agent": {"": {"policy": "read"}}, "node": {"web": {"policy": "read"}}})
    async with server("lead", "dc1", KEY, bootstrap=True, pool=HASTY, **acls) as lead:
        await eventually(lambda: lead.store.catalog.instances("consul"))
        token = json.dumps({"ID": "t", "Rules": rules}).encode()
        await lead.put("/v1/acl/update?token=master", token)
        for name in ("secret1", "web", "secret2"):
            await fail(lead, name)

        assert await failed(lead, "t") == {"web": 1, "": 2}
        assert "secret" not in (await lead.get(f"{JSON}?token=t")).text
        assert 'gossip_own_name{pool="lan",agent=""}' in await scrape(lead, "t")
        agreement = await lead.get("/v1/agent/agreement?token=t")
        assert agreement.json["Failed"] == ["web"]
        assert "secret" not in agreement.text
