"""The overview's words for a silent ACL datacenter and for refused syncs, and their evidence."""

import asyncio
import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from agent.acl import resolver
from agent.acl.rights import Rights
from agent.config.rule_language import parse_rules
from agent.local.anti_entropy.schedule import Refusal
from agent.monitoring import survey
from agent.monitoring.acl_findings import acl_outage_texts, refused_sync_texts
from agent.monitoring.survey import Report
from gossip.errors import GossipError
from tests.support import internals
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, encrypted, join, join_wan, server
from tests.support.invented import CALM
from tests.support.tls import PROVED, Certificates

pytestmark = pytest.mark.slow

ACLS = {"acl_datacenter": "east", "acl_default_policy": "deny", "acl_ttl": 0, "pool": CALM}
DATACENTERS = ("east", "west")
AGENT = json.dumps({"ID": "agent", "Rules": 'node "" { policy = "write" }'}).encode()


@pytest.fixture
async def sites(tmp_path, monkeypatch):
    """The server of the ACL datacenter, and a server and a client of another."""
    monkeypatch.setattr(resolver, "RETRY_INTERVAL", 0)
    monkeypatch.setattr(survey, "TIMEOUT", 30)
    certificates = Certificates(tmp_path)
    leads = {
        dc: {"bootstrap": True, "tls": certificates.server(dc, **PROVED)} for dc in DATACENTERS
    }
    client = {"tls": certificates.settings(**PROVED), "acl_agent_token": "agent"}
    async with (
        server("e", "east", KEY, acl_master_token="m", **leads["east"], **ACLS) as east,
        server("w", "west", KEY, **leads["west"], **ACLS) as west,
        running("web", datacenter="west", **client, **encrypted(KEY), **ACLS) as web,
    ):
        await east.put("/v1/acl/create?token=m", AGENT)
        await join_wan(west, east)
        await join(web, west)
        for agent in (west, web):
            assert (await agent.get("/v1/agent/overview?token=m")).status == 200
        yield east, west, web


async def acl_error(agent):
    """Use a token, as a reader of the overview does, and return what the report says of ACLs."""
    rights = await agent.agent.acl.rights("m")
    return (await agent.monitor.survey.report("m", rights)).acl_error


async def test_a_lost_acl_datacenter_is_reported_at_server_and_client(sites):
    east, west, web = sites
    assert not await acl_error(web)

    await east.listener.close()

    assert all(await asyncio.gather(acl_error(west), acl_error(web)))


async def test_a_client_does_not_blame_the_acl_datacenter_for_its_own_server(sites):
    _, west, web = sites
    await west.listener.close()

    assert not await acl_error(web)
    assert web.agent.acl.failure


async def test_an_old_failure_is_not_reported_once_the_link_is_back(sites, monkeypatch):
    _, west, _ = sites
    with monkeypatch.context() as patch:
        patch.setattr(west.agent.forwarder, "request", AsyncMock(side_effect=GossipError("cut")))
        # A lookup for the client's sync may be under way. Its answer would clear the failure.
        await eventually(lambda: not internals.token_lookups(west.agent.acl))
        assert await acl_error(west) == "cut"

    async def is_calm():
        return not (await west.monitor.survey.report("", None)).acl_error

    await eventually(is_calm)


async def test_a_destroyed_agent_token_is_a_refused_sync(sites, monkeypatch):
    monkeypatch.setattr("agent.local.anti_entropy.schedule.SERVER_INTERVAL", 0)
    east, _, web = sites
    await east.put("/v1/acl/destroy/agent?token=m")
    web.agent.sync.compare_soon()

    assert await eventually(web.agent.sync.refusals) == [("node", "", "ACL not found")]
    assert (await web.get("/v1/agent/overview?token=m")).json["State"] == "well"  # nothing to sync
    await web.put("/v1/agent/service/register?token=m", b'{"Name": "api"}')
    view = (await web.get("/v1/agent/overview?token=m")).json
    assert (view["State"], view["Headline"]) == ("sync", "The catalog refuses updates from web")


async def test_a_client_names_a_silent_acl_datacenter_instead_of_its_leader(sites, monkeypatch):
    east, west, web = sites
    west.agent.config = west.agent.config.replace(acl_down_policy="deny")  # so it always waits
    monkeypatch.setattr(resolver, "TIMEOUT", 1.0)
    monkeypatch.setattr(survey, "TIMEOUT", 0.5)  # the server's lookup outlasts the report
    monkeypatch.setattr(resolver, "PATIENCE_WHILE_DOWN", 0.1)
    monkeypatch.setattr(east.agent.acl, "grant", lambda *_: asyncio.Event().wait())

    async def names_the_cause():
        view = (await web.get("/v1/agent/overview?token=m")).json
        return "the ACL datacenter east does not answer" in view["Headline"] and view

    view = await eventually(names_the_cause, within=30)
    assert "The leader of west answers" in view["Reason"]
    assert "leader may be down" not in str(view)


@pytest.mark.parametrize(
    ("policy", "effect"),
    [("extend-cache", "however old"), ("deny", "are refused once"), ("allow", "Every token")],
)
@pytest.mark.parametrize("is_server", [False, True])
def test_an_outage_names_the_acl_datacenter_and_the_policy(policy, effect, is_server):
    config = SimpleNamespace(
        datacenter="west", acl_datacenter="east", acl_down_policy=policy, server=is_server
    )
    report = Report(None, acl_error="timed out", catalog_error="no answer")

    headline, reason, _ = acl_outage_texts(config, report)

    assert headline == "Tokens cannot be checked: the ACL datacenter east does not answer"
    assert effect in reason
    assert ("The leader of west answers" in reason) != is_server


@pytest.mark.parametrize("may_read", [False, True])
def test_a_refusal_is_quoted_only_to_a_token_that_reads_everything(may_read):
    rights = Rights(parse_rules('node "" { policy = "read" }'), allow=may_read)
    refusal = Refusal("service", "payroll", "Permission denied: Missing service:write on payroll")

    headline, reason, step = refused_sync_texts("web", [refusal], rights)

    assert headline == "The catalog refuses updates from web"
    assert ("payroll" in reason + step) == may_read
    assert "acl_agent_token" in step


def test_another_refusal_gives_no_advice_on_tokens():
    _, reason, step = refused_sync_texts("web", [Refusal("node", "", "the name is taken")], None)

    assert "The sync of the node was refused (the name is taken)." in reason
    assert "token" not in step
