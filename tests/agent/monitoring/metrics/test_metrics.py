"""The values, intervals, settings and ACLs of /v1/agent/metrics."""

import asyncio
import gc
import json
import math
import re
import socket

import pytest

from agent.config.blocks import TelemetrySettings
from agent.config.parse import parse
from agent.config.schema import Ports
from agent.monitoring.metrics import reporter, sources
from gossip.swim.detection.false_accusers import WINDOW
from gossip.swim.probe import Prober
from tests.support.agents import HASTY, eventually, running
from tests.support.forwarding import KEY, encrypted, server
from tests.support.metrics import ALERTS, DASHBOARD, JSON, ODD_NAMES, hear_of, scrape
from tests.support.pages import page
from tests.support.tls import Certificates

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def intervals_end_by_hand(monkeypatch):
    monkeypatch.setattr(reporter, "INTERVAL", 3600.0)


async def rows(agent, name, token=""):
    report = (await agent.get(f"{JSON}?token={token}")).json
    return [row for row in report["Counters"] + report["Samples"] if row["Name"] == name]


async def reaches(agent, series):
    async def moved():
        return (await scrape(agent)).get(series)

    await eventually(moved, within=30)
    return await scrape(agent)


@pytest.mark.virtual_time
async def test_a_failure_moves_series_that_existed_from_the_start():
    async with running(pool=HASTY) as one:
        before = await scrape(one)
        async with running("two") as two:
            await two.agent.join(one.gossip)
            await reaches(one, 'gossip_probes_total{pool="lan",path="direct"}')
        after = await reaches(one, 'gossip_members{pool="lan",status="failed"}')

    for series in (
        "consul_serf_member_failed",
        "consul_memberlist_msg_suspect",
        "consul_memberlist_tcp_accept",
        "consul_memberlist_udp_sent",
        "consul_memberlist_probeNode_count",
        'gossip_suspicions_total{pool="lan",outcome="failed"}',
        'gossip_probes_total{pool="lan",path="none"}',
        'gossip_isolated{pool="lan"}',
    ):
        assert before[series] == 0 < after[series], series
    assert before.keys() <= after.keys()


def by_accuser(served, name):
    """Return the values above zero of a metric of the LAN pool."""
    pattern = re.compile(name + r'\{pool="lan",accuser="(.*)"\}')
    matches = ((pattern.fullmatch(series), value) for series, value in served.items())
    return {match[1]: value for match, value in matches if match and value}


@pytest.mark.virtual_time
async def test_accusations_of_a_member_that_keeps_crashing_are_not_false():
    async with running() as one:
        port = 0
        for _ in range(6):
            async with running("sick", ports=Ports(http=0, serf_lan=port)) as sick:
                await sick.agent.join(one.gossip)
                await eventually(lambda: not one.agent.cluster.suspects())
                port = sick.agent.cluster.local_address[1]
            await eventually(one.agent.cluster.suspects)
        served = await scrape(one)

    assert by_accuser(served, "gossip_accusations_total")["one"] > 3
    assert by_accuser(served, "gossip_false_accusations") == {}
    assert served['gossip_false_accusations{pool="lan",accuser=""}'] == 0


@pytest.mark.virtual_time
async def test_a_deaf_member_is_named_despite_loss_until_its_accusations_are_old(monkeypatch):
    async def blamed():
        return by_accuser(await scrape(one), "gossip_false_accusations")

    def handle_ack_unless_deaf(prober, *arguments):
        return prober in deafened or handle_ack(prober, *arguments)

    deafened, handle_ack = [], Prober.handle_ack
    monkeypatch.setattr(Prober, "handle_ack", handle_ack_unless_deaf)
    pool = {"probe_interval": 2.0, "probe_timeout": 0.5, "gossip_interval": 0.2}
    async with (
        running(pool=pool) as one,
        running("two", pool=pool) as two,
        running("three", pool=pool) as three,
        running("deaf", pool=pool | {"tcp_ping": False}) as deaf,
    ):
        for other in (two, three, deaf):
            await other.agent.join(one.gossip)
        monkeypatch.setattr(type(one.agent.lan.history), "had_loss", lambda _: True)
        deafened.append(deaf.agent.cluster.node.membership.prober)
        await eventually(blamed, within=120, every=1)
        deafened.clear()
        assert list(await blamed()) == ["deaf"]

        await asyncio.sleep(WINDOW + 30)
        assert await blamed() == {}


async def test_an_event_log_that_is_left_alone_is_failing_until_a_restart(tmp_path):
    file = tmp_path / "events/log"
    file.mkdir(parents=True, mode=0o700)
    async with running(data_dir=str(tmp_path)) as one:
        file.rmdir()
        assert (await scrape(one))["gossip_event_log_failing"] == 1
    async with running(data_dir=str(tmp_path)) as one:
        assert (await scrape(one))["gossip_event_log_failing"] == 0


async def test_json_has_the_last_interval_and_text_has_totals_over_both_pools(leader):
    lan, wan = (pool.cluster.node.membership.meter for pool in (leader.agent.lan, leader.agent.wan))
    lan.observe("probe", 1.0)
    await scrape(leader)
    for meter, seconds in ((lan, 0.002), (wan, 0.004), (lan, 0.006)):
        meter.observe("probe", seconds)
    leader.monitor.reporter.end_interval(10)
    wan.observe("probe", 0.1)

    (row,), text = await rows(leader, "consul.memberlist.probeNode"), await scrape(leader)
    expected = {"Count": 3, "Rate": 1.2, "Sum": 12, "Min": 2, "Max": 6, "Mean": 4, "Stddev": 2}
    assert {name: row[name] for name in expected} == pytest.approx(expected)
    probes = [value for name, value in text.items() if "probeNode" in name]
    assert probes == pytest.approx([4, 100, 100, 1112, 5])
    assert math.isnan(text['consul_memberlist_pushPullNode{quantile="0.5"}'])


async def test_intervals_end_on_their_own_and_totals_stay(one, monkeypatch):
    monkeypatch.setattr(reporter, "INTERVAL", 0.05)
    await one.put("/v1/event/fire/deploy")

    async def is_quiet():
        return (await rows(one, "consul.serf.events"))[0]["Count"] == 0

    await eventually(is_quiet)
    assert (await scrape(one))["consul_serf_events_consul:event:deploy"] == 1


async def test_requests_are_named_by_route_and_never_by_their_path(one):
    for request in ("GET /v1/kv/secret", "GET /v1/kv/b?secret", "GET /secret", "PATCH /v1/kv/a"):
        await one.ask(*request.split())

    counts = {name: n for name, n in (await scrape(one)).items() if re.search("http.*count", name)}
    assert counts == {"consul_http_GET_v1_kv___count": 2}


async def test_names_from_the_network_are_escaped_merged_and_bounded(one):
    hear_of(one, *ODD_NAMES)
    text = await scrape(one)
    assert text["consul_serf_events_consul:event:a_b"] == 2
    assert text[r'gossip_accusations_total{pool="lan",accuser="x\"} 1\nforged{a=\"\\"}'] == 1
    assert (await one.get(JSON)).json

    hear_of(one, *map(str, range(200)))
    assert len(await scrape(one)) <= len(text) + 64 + 32


async def test_a_token_sees_only_the_accusers_and_events_that_it_may_read():
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    read = {"policy": "read"}
    rules = json.dumps({"agent": {"": read}, "node": {"web": read}, "event": {"web": read}})
    async with server("lead", "dc1", KEY, bootstrap=True, **acls) as lead:
        await eventually(lambda: lead.store.catalog.instances("consul"))
        token = json.dumps({"ID": "t", "Rules": rules}).encode()
        await lead.put("/v1/acl/update?token=master", token)
        hear_of(lead, "web", "secret1", "secret2")

        text = await scrape(lead, "t")
        assert "secret" not in str(text) + (await lead.get(f"{JSON}?token=t")).text
        assert text["consul_serf_events_consul:event:web"] == 1
        assert text['gossip_accusations_total{pool="lan",accuser=""}'] == 2
        assert [row["Sum"] for row in await rows(lead, "gossip.accusations_total", "t")] == [
            2,
            1,
            0,
        ]


async def test_a_brief_health_score_is_not_reported(one, monkeypatch):
    one.agent.cluster.node.membership.awareness.score = 3
    for delay, shown in ((3600, 0), (0, 3)):
        monkeypatch.setattr(sources, "SCORE_DELAY", delay)
        assert (await scrape(one))["consul_memberlist_health_score"] == shown


async def test_garbage_collection_is_timed(one):
    name = "consul_runtime_total_gc_pause_ns"
    before = (await scrape(one))[name]
    gc.collect(0)
    assert (await scrape(one))[name] > before


async def test_a_packet_with_another_key_counts_as_undecryptable():
    async with running(**encrypted(KEY)) as agent:
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.sendto(b"\x01" * 64, agent.agent.cluster.local_address)
        await reaches(agent, 'gossip_dropped_total{pool="lan",reason="undecryptable"}')


@pytest.mark.parametrize(
    ("stat", "reason"),
    [
        ("streams_refused_label", "wrong_label"),
        ("packets_refused_crc32", "malformed"),
        ("sends_dropped_overload", "overload"),
        ("sends_refused", "send_failed"),
        ("sends_blocked", "send_failed"),
        ("send_errors", "send_failed"),
        ("sends_timed_out", "send_failed"),
        ("send_timeouts", None),
        ("packets_unresolved", "unresolved"),
        ("socket_errors", None),
        ("nacks_unexpected", "late"),
        ("messages_unexpected_7", "unexpected"),
        ("members_refused", "rejected"),
        ("notices_dropped", None),
        ("refuted", None),
    ],
)
def test_counters_of_the_core_map_to_reasons(stat, reason):
    assert sources.drop_reason(stat) == reason


async def test_the_prefix_renames_and_the_longest_filter_wins():
    rules = ("+own.serf", "-own.serf.m", "-own.serf.q", "+own.serf.member.left", "-own.serf.c")
    settings = TelemetrySettings(metrics_prefix="own", prefix_filter=rules, filter_default=False)
    async with running(telemetry=settings) as agent:
        names = {name for name in await scrape(agent) if "snapshot" not in name}
    assert names == {"own_serf_events", "own_serf_member_left"}


def test_consuls_telemetry_block_warns_only_about_a_rule_without_a_sign():
    block = """telemetry {
        prometheus_retention_time = "0s" disable_hostname = false "disable_compat_1.9" = false
        prefix_filter = ["consul.http"]
    }"""
    (warning,) = parse(["-dev", f"-hcl={block}"]).warnings()
    assert warning == "telemetry.prefix_filter: 'consul.http' is ignored: begin it with + or -"


@pytest.mark.parametrize("path", [ALERTS, DASHBOARD], ids=lambda path: path.name)
async def test_every_metric_and_label_value_in_the_shipped_files_exists(one, path):
    served = await scrape(one)
    text = path.read_text().replace('\\"', '"')
    selectors = re.findall(r"\b((?:gossip|consul|process)_\w+)(\{.*?\})?", text)

    assert selectors
    for name, labels in selectors:
        found = "".join(series for series in served if series.partition("{")[0] == name)
        assert found, name
        for label, values in re.findall(r'(\w+)=~?"([\w.|]+)"', labels):
            assert all(f'{label}="{value}"' in found for value in values.split("|"))


async def test_our_own_metrics_are_documented(tmp_path):
    async with running(tls=Certificates(tmp_path).server()) as one:
        served = await scrape(one)
    own = re.compile(r"\bgossip_\w+")
    assert set(own.findall(str(served))) == set(own.findall(page("reference/metrics")))
