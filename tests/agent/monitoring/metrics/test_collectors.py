"""The requests of each monitoring tool, and what it needs in the answers."""

import re
import time

import pytest

from agent.monitoring.metrics import reporter
from tests.support.agents import HASTY, eventually
from tests.support.forwarding import join, server
from tests.support.metrics import JSON, TEXT, scrape

HEALTH = "/v1/operator/autopilot/health"


@pytest.fixture(autouse=True)
def first_scrape_waits_for_autopilot(monkeypatch):
    monkeypatch.setattr(reporter, "FIRST_CHECK_TIMEOUT", 10)


async def ask(agent, paths):
    answers = [await agent.get(f"/v1/{path}") for path in paths.split()]
    assert {answer.status for answer in answers} == {200}
    return [answer.json for answer in answers]


def names(prefix, rest):
    return {prefix + name for name in rest.split()}


async def test_telegraf(leader):
    report, checks = await ask(leader, "agent/metrics health/state/any")

    assert re.fullmatch(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d \+0000 UTC", report["Timestamp"])
    assert list(report) == ["Timestamp", "Gauges", "Points", "Counters", "Samples"]
    for row in report["Gauges"]:
        assert list(row) == ["Name", "Value", "Labels"]
        assert type(row["Value"]) in {int, float}
    for row in report["Counters"] + report["Samples"]:
        assert " ".join(row) == "Name Count Rate Sum Min Max Mean Stddev Labels"
        assert type(row["Count"]) is int
    assert "NaN" not in (await leader.get(JSON)).text
    assert "ServiceTags" in checks[0]


async def test_netdata(leader):
    own, _, health, _ = await ask(
        leader, "agent/self agent/checks operator/autopilot/health coordinate/nodes"
    )
    text = (await leader.get(TEXT)).text

    telemetry = own["DebugConfig"]["Telemetry"]
    assert (telemetry["MetricsPrefix"], telemetry["DisableHostname"]) == ("consul", True)
    assert (
        telemetry["PrometheusOpts"]["Expiration"] == telemetry["PrometheusRetentionTime"] == "60s"
    )
    assert time.strptime(health["Servers"][0]["StableSince"], "%Y-%m-%dT%H:%M:%SZ")
    assert "# TYPE consul_client_rpc counter\n" in text
    for name in names("consul_", "autopilot_healthy server_isLeader"):
        assert f"# TYPE {name} gauge\n{name} 1\n" in text


async def test_datadog(leader):
    await ask(
        leader,
        "agent/self status/leader status/peers health/state/any catalog/services catalog/nodes"
        " health/service/consul coordinate/datacenters coordinate/nodes",
    )

    assert (await scrape(leader)).keys() >= names(
        "consul_memberlist_",
        "degraded_probe degraded_timeout health_score msg_alive msg_dead msg_suspect tcp_accept"
        " tcp_connect tcp_sent udp_received udp_sent gossip_sum probeNode_sum pushPullNode_sum",
    ) | names(
        "consul_serf_",
        "events member_flap member_join member_update member_left member_failed msgs_received_sum"
        " msgs_sent_sum queue_Event_sum queue_Intent_sum queue_Query_sum snapshot_appendLine_sum"
        " coordinate_adjustment_ms_sum",
    )


async def test_metricbeat(leader):
    gauges = {row["Name"]: row["Value"] for row in (await leader.get(JSON)).json["Gauges"]}

    assert gauges["consul.autopilot.healthy"] == 1
    assert gauges.keys() >= names(
        "consul.runtime.",
        "alloc_bytes sys_bytes heap_objects num_goroutines total_gc_pause_ns total_gc_runs",
    )


async def test_zabbix(one):
    await ask(one, "agent/self")
    text = await scrape(one)

    assert text["consul_memberlist_health_score"] == 0
    assert 0 < text["process_open_fds"] < text["process_max_fds"]


async def test_prometheus(leader):
    await ask(leader, "agent/self catalog/services?stale health/service/consul?stale&wait=120000ms")
    text, by_accept = await leader.get(TEXT), await leader.get(JSON, Accept="text/plain")

    assert text.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
    assert by_accept.headers["content-type"] == "application/json"


async def test_consul_exporter(leader):
    lan, wan, *_ = await ask(
        leader,
        "agent/members agent/members?wan=1 status/leader status/peers catalog/nodes"
        " catalog/services health/state/any health/service/consul",
    )

    assert [member["Status"] for member in lan + wan] == [1, 1]


async def test_a_failed_server_resets_only_its_own_stable_since_and_lowers_the_gauge():
    async def stable_since():
        return [one["StableSince"] for one in (await leader.get(HEALTH)).json["Servers"]]

    async with server("lead", "dc1", bootstrap=True, pool=HASTY) as leader:
        async with server("other", "dc1") as other:
            await join(other, leader)
            await eventually(lambda: leader.agent.cluster.member("other"))
            before = await stable_since()
            second = int(time.time())
            await eventually(lambda: time.time() > second + 1.1)
        await eventually(lambda: leader.agent.cluster.telemetry().members["failed"], within=30)
        after = await stable_since()

        assert after[0] == before[0]
        assert after[1] > before[1]
        assert (await scrape(leader))["consul_autopilot_healthy"] == 0
