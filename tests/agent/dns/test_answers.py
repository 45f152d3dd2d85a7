"""What dig gets, where we differ from Consul or add to it. `tests/interop/test_dns.py` has the rest."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from gossip import Cluster, Config
from tests.support.agents import FAST, HASTY, eventually, running
from tests.support.dig import instance, register, serving
from tests.support.forwarding import KEY, encrypted, join, join_wan, server
from tests.support.tls import PROVED, Certificates

pytestmark = pytest.mark.system

WEB = "web.service.consul"


@pytest.fixture
async def ask():
    async with (
        server("one", "dc1", bootstrap=True, alt_domain="Example.test.") as one,
        serving(one) as dns,
    ):
        yield dns


async def test_negative_answers_go_by_name_and_say_why(ask):
    await register(
        ask.agent,
        instance("a", "10.0.0.1", Tags=["v1.2"]),
        instance("web1.Example.com", "10.0.0.3", status="critical", Tags=["2"]),
        *(instance(node, "10.0.0.2", "db", "critical") for node in "bcd"),
    )
    for question, status, reason in (
        ("db.service.consul", "NXDOMAIN", "3 instances, all critical"),
        ("v3.web.service.consul", "NXDOMAIN", "unknown tag"),
        ("nobody.node.consul MX", "NXDOMAIN", "unknown node"),
        ("nothing.service.consul SOA", "NXDOMAIN", "unknown service"),
        ("dc9.consul", "NXDOMAIN", "unknown datacenter"),
        *((f"{name}.node.consul", "NXDOMAIN", "unknown node") for name in ("om", "c.m", '\\"\\(')),
        *(
            (f"{name}.{kind}.consul", "NXDOMAIN", "")
            for name in (r"a\000b", r"\010", r"\255", r"\.\.", r"a/b?%", r"\194\160")
            for kind in ("node", "service")
        ),
        (r"web.service.d\000.consul", "NXDOMAIN", "not the name"),
        ("com.node.consul", "NOERROR", "only names below"),
        ("example.COM.node.consul", "NOERROR", "only names below"),
        ("a.node.consul AAAA", "NOERROR", "no record of this type"),
        (f"{WEB} TXT", "NOERROR", "no record of this type"),
        ("0a000001.addr.consul AAAA", "NOERROR", "no record of this type"),
        *(
            (f"{name}consul", "NOERROR", "only names below")
            for name in ("", "service.", "dc1.", "2.web.service.", "_tcp.service.", "tier.members.")
        ),
    ):
        reply = await ask(question)
        assert (reply.status, reply.answer) == (status, []), question
        assert reason in reply.reason, question
        assert reply.authority[0].startswith("consul. 0 SOA ns.consul. hostmaster.consul.")
    assert (await ask("-x 10.9.9.9")).status == "NXDOMAIN"
    assert (await ask("example.org")).status == "REFUSED"
    assert (await ask(f"{WEB} +edns=1 +noednsnegotiation")).status == "BADVERS"
    assert (await ask(f"{WEB} +opcode=update")).status == "NOTIMP"
    assert (await ask("+header-only")).status == "FORMERR"


async def test_targets_are_valid_names_in_the_domain_of_the_question(ask):
    await register(
        ask.agent,
        instance("a", "10.0.0.1"),
        instance("x" * 70, "10.0.0.2"),
        instance("a", "10.0.0.1", "ping", Address="pong.service.consul"),
        instance("a", "10.0.0.1", "pong", Address="ping.service.consul"),
    )
    assert (await ask("web.service.example.TEST SRV")).data == [
        "1 1 80 0a000002.addr.dc1.example.test.",
        "1 1 80 a.node.dc1.example.test.",
    ]
    loop = await ask("ping.service.consul")
    assert loop.data == ["pong.service.consul.", "ping.service.consul."]


async def test_a_service_has_an_address_of_each_family(ask):
    def tagged(key, ip):
        return {"TaggedAddresses": {key: {"Address": ip, "Port": 80}}}

    await register(
        ask.agent,
        instance("a", "10.0.0.1", Address="10.1.0.1", **tagged("lan_ipv6", "fd00::1")),
        instance("b", "fd00::2", **tagged("lan_ipv4", "10.1.0.2")),
        instance("c", "10.1.0.3", **tagged("lan_ipv6", "10.9.9.9")),
        instance("d", "10.1.0.4", **tagged("wan_ipv6", "fd00::4")),
        instance("e", "10.0.0.5", "db"),
    )
    assert (await ask(WEB)).data == ["10.1.0.1", "10.1.0.2", "10.1.0.3", "10.1.0.4"]
    assert (await ask(f"{WEB} AAAA")).data == ["fd00::1", "fd00::2"]
    assert len((await ask(f"{WEB} ANY")).data) == 6
    for ip in ("fd00::1", "10.1.0.2"):
        assert (await ask(f"-x {ip}")).data == ["web.service.dc1.consul."]


async def test_a_member_outside_the_catalog_has_its_names(ask):
    config = Config.lan("plain.lan", bind="127.0.0.2", port=0, tags={"version": "1.2.3"}, **FAST)
    async with Cluster(config) as plain:
        await plain.join([ask.agent.gossip])
        await eventually(lambda: ask.agent.agent.cluster.member("plain.lan"))
        target = (await ask("1.2.3.version.members.consul SRV")).data[0].split()[3]
        reply = await ask(target)
        assert (reply.data, reply.reason) == (["127.0.0.2"], "")
        assert (await ask("-x 127.0.0.2")).data == [target]
        for name in ("2.3.version.members", "3.version.members", "lan.node"):
            assert (await ask(f"{name}.consul")).status == "NOERROR"
        assert (await ask("1.2.version.members.consul")).status == "NXDOMAIN"


async def test_the_opt_record_repeats_the_do_bit_and_states_the_size(ask):
    for name in ("members.consul", "nobody.node.consul"):
        assert "flags: do; udp: 8192" in (await ask(f"{name} +dnssec +bufsize=8192")).text
        assert "flags:; udp: 512" in (await ask(f"{name} +bufsize=100")).text


async def test_ttls_and_filters_follow_the_settings(ask):
    await register(
        ask.agent,
        instance("a", "10.0.0.1", meta={"rack": "1"}),
        instance("b", "10.0.0.2", status="warning"),
        instance("a", "10.0.0.1", "webmail"),
        instance("a", "10.0.0.1", "db"),
    )
    assert len((await ask(WEB)).answer) == 2
    ask.configure(
        only_passing=True,
        node_ttl=7.0,
        service_ttl={"*": "1s", "we*": "2s", "Web": "1m", "db": "soon"},
        soa_min_ttl=9,
        enable_additional_node_meta_txt=False,
    )
    assert (await ask(WEB)).answer == [f"{WEB}. 60 A 10.0.0.1"]
    assert (await ask("webmail.service.consul SRV")).additional == [
        "a.node.dc1.consul. 2 A 10.0.0.1"
    ]
    assert (await ask("db.service.consul")).answer == ["db.service.consul. 1 A 10.0.0.1"]
    assert (await ask("a.node.consul")).answer == ["a.node.consul. 7 A 10.0.0.1"]
    assert (await ask("b.service.consul")).authority[0].startswith("consul. 9 SOA")


async def test_answers_are_trimmed_to_what_the_client_takes(ask):
    nodes = [(f"{n:050}.{n:050}", f"10.0.{n // 256}.{n % 256}") for n in range(400)]
    for start in range(0, 400, 50):
        bodies = [instance(*node, meta={"k": "v" * 300}) for node in nodes[start : start + 50]]
        await asyncio.gather(*(register(ask.agent, body) for body in bodies))
    for options, size, least in (
        ("+noedns", 512, 3),
        ("+bufsize=1232", 1232, 7),
        ("+bufsize=512", 512, 2),
        ("+bufsize=9000", 9000, 58),
        ("+bufsize=16384", 16_384, 106),
        ("+bufsize=32000", 32_000, 155),
        ("+tcp", 65_535, 240),
    ):
        reply = await ask(f"{WEB} SRV +ignore {options}")
        addresses = [record.split()[0] for record in reply.additional if " A " in record]
        assert reply.size <= size
        assert len(reply.answer) >= least
        assert ("tc" in reply.flags) == (options != "+noedns")
        assert sorted(data.split()[3] for data in reply.data) == addresses
    assert len((await ask(f"{WEB} +tcp")).answer) == 400
    assert ask.stats["trimmed"] == 7

    await register(ask.agent, instance("wide", "10.1.0.1", "db", meta={"k": "v" * 500}))
    assert "tc" in (await ask("wide.node.consul TXT +noedns +ignore")).flags
    ask.configure(udp_answer_limit=100)
    assert "tc" in (await ask(f"{WEB} +noedns +ignore")).flags
    ask.configure(enable_truncate=False)
    assert "tc" not in (await ask(f"{WEB} +ignore")).flags
    ask.configure(enable_truncate=True)
    assert "tc" in (await ask(f"{WEB} +noedns +ignore")).flags
    ask.configure(enable_truncate=True, a_record_limit=5)
    assert len((await ask(WEB)).answer) == 5


async def test_max_udp_size_limits_responses_over_udp_only(ask):
    bodies = [instance(f"{n:050}", f"10.0.0.{n}") for n in range(1, 51)]
    await asyncio.gather(*(register(ask.agent, body) for body in bodies))
    large = f"{WEB} SRV +ignore +bufsize=8192"
    whole = await ask(large)
    assert len(whole.answer) == 50
    assert whole.size > 4096

    for setting, least, most in (1232, 1100, 1232), (0, 300, 512):
        ask.configure(max_udp_size=setting)
        reply = await ask(large)
        assert least <= reply.size <= most
        assert "tc" in reply.flags
        assert (await ask(f"{WEB} SRV +ignore +bufsize=600")).size <= 600
        assert len((await ask(f"{WEB} SRV +tcp")).answer) == 50


async def test_members_are_found_in_a_pool_without_servers():
    config = Config.lan("Plain", bind="127.0.0.1", port=0, tags={"Role": "web"}, **FAST)
    async with running("client", pool=HASTY) as client, serving(client) as ask:
        async with Cluster(config) as plain:
            await plain.join([client.gossip])
            await eventually(lambda: client.agent.cluster.member("Plain"))
            reply = await ask("web.role.members.consul SRV")
            assert reply.data == [f"1 1 {plain.local_address[1]} Plain.node.dc1.consul."]
            assert reply.additional == ["Plain.node.dc1.consul. 0 A 127.0.0.1"]
            assert len((await ask("members.consul SRV")).answer) == 2
            assert (await ask("members.consul")).data == ["127.0.0.1"]
            assert (await ask("plain.node.consul")).data == ["127.0.0.1"]
            assert (await ask("-x 127.0.0.1")).status == "NOERROR"
            assert (await ask(WEB)).status == "SERVFAIL"
        await eventually(lambda: client.agent.cluster.member("Plain").status.name != "ALIVE")
        assert (await ask("web.role.members.consul")).status == "NXDOMAIN"
        assert (await ask("plain.node.consul")).status == "NXDOMAIN"


async def test_answers_outlive_the_server_without_the_nodes_that_are_gone():
    async with (
        running("client", pool=HASTY) as client,
        serving(client) as ask,
        AsyncExitStack() as stack,
    ):
        stops = {
            name: await stack.enter_async_context(AsyncExitStack()) for name in ("one", "a", "b")
        }
        one = await stops["one"].enter_async_context(
            server("one", "dc1", bootstrap=True, pool=HASTY)
        )
        await join(client, one)
        for port, name in enumerate("ab", 1):
            member = await stops[name].enter_async_context(running(name))
            await join(member, one)
            service = {"Name": "web", "Port": port, "Tags": ["v1"]}
            await member.put("/v1/agent/service/register", json.dumps(service).encode())
        await register(one, instance("outside", "10.0.0.1"))

        async def lists(*ports):
            return [int(data.split()[2]) for data in (await ask(f"{WEB} SRV")).data] == list(ports)

        async def has_serf_health():
            return len((await one.get("/v1/health/state/any")).json) == 4

        async def stop_until_failed(name):
            # Not by polling dig: each fork blocks the agents' loop, and a stall delays verdicts.
            await stops[name].aclose()
            await eventually(lambda: client.agent.cluster.member(name).status.name == "FAILED")

        await eventually(has_serf_health)
        await eventually(lambda: lists(1, 2, 80))
        await stop_until_failed("a")
        assert await lists(2, 80)
        assert not (await ask(WEB)).reason

        await stops["one"].aclose()
        assert await lists(2, 80)
        assert "(Stale Answer): (no server, the answer is" in (await ask(f"v1.{WEB}")).reason
        await stop_until_failed("b")
        assert await lists(80)
        assert "Stale NXDOMAIN" in (await ask(f"v1.{WEB}")).reason
        assert (await ask("db.service.consul")).status == "SERVFAIL"
        assert (await ask("client.node.consul")).data == ["127.0.0.1"]
        ask.configure(allow_stale=False)
        assert (await ask(WEB)).status == "SERVFAIL"


async def test_a_followed_name_shows_changes_and_other_datacenters_are_asked(ask):
    ask.configure(use_cache=True)
    async with server("two", "dc2", bootstrap=True) as two:
        await join_wan(two, ask.agent)
        await register(two, instance("a", "10.0.0.1"))
        assert (await ask("web.service.dc2.consul SRV")).data == ["1 1 80 a.node.dc2.consul."]
        assert (await ask("dc2.consul")).status == "NOERROR"
        await register(two, instance("a", "10.0.0.1", status="critical"))

        async def is_gone():
            return (await ask("web.service.dc2.consul")).status == "NXDOMAIN"

        await eventually(is_gone)


@pytest.mark.parametrize(
    ("down_policy", "status"),
    [("extend-cache", "NOERROR"), ("allow", "NOERROR"), ("deny", "SERVFAIL")],
)
async def test_acls_hide_names_and_the_log_says_which_right_is_missing(
    tmp_path, caplog, down_policy, status
):
    certificates = Certificates(tmp_path)
    acls = {"acl_datacenter": "dc1", "acl_ttl": 0.0, "acl_down_policy": down_policy}
    primary = {"bootstrap": True, "acl_master_token": "master", "acl_default_policy": "deny"}
    async with (
        running("client", tls=certificates.settings(**PROVED), **encrypted(KEY), **acls) as client,
        serving(client) as ask,
    ):

        async def use(token):
            body = json.dumps({"Token": token}).encode()
            assert (await client.put("/v1/agent/token/dns?token=master", body)).status == 200

        tls = certificates.server(**PROVED)
        async with server("one", "dc1", KEY, tls=tls, **primary, **acls) as one:
            await join(client, one)
            await register(one, instance("a", "10.0.0.1"))
            hidden, unknown = await ask(WEB), await ask("db.service.consul")
            assert (hidden.status, hidden.reason) == ("NXDOMAIN", unknown.reason)
            assert (
                caplog.text.count("missing=")
                == caplog.text.count("missing=service:read name=web")
                == 1
            )
            for question in ("a.node.consul", "-x 10.0.0.1", "members.consul", "consul NS"):
                assert (await ask(question)).answer == []

            await use("s3cret")
            assert (await ask(WEB)).status == "SERVFAIL"
            rules = 'service "" { policy = "read" } node "a" { policy = "read" }'
            body = json.dumps({"ID": "s3cret", "Rules": rules}).encode()
            await one.put("/v1/acl/create?token=master", body)
            assert (await ask(WEB)).data == ["10.0.0.1"]
        assert (await ask(WEB)).status == status
        client.agent.config = client.agent.config.replace(acl_dns_token="other")
        assert (await ask(WEB)).status == "SERVFAIL"
    assert "s3cret" not in caplog.text
