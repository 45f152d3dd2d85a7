"""The same questions to genuine Consul and to us, and our answers through a real dnsmasq."""

import json
import re

import pytest

from simulations.local.process import Process
from tests import ROOT
from tests.support.agents import eventually
from tests.support.dig import dig, instance, register, serving
from tests.support.forwarding import server
from tests.support.peers import elected
from tests.support.prerequisites import require

pytestmark = pytest.mark.interop

CATALOG = (
    instance("a", "10.0.0.1", Tags=["primary", "v1.2"], meta={"rack": "1", "rfc1035-x": "plain"}),
    instance("b.example", "10.0.0.2", status="warning", Weights={"Passing": 9, "Warning": 3}),
    instance("c", "10.0.0.3", status="critical"),
    instance("d", "10.0.0.4", Address="10.9.9.9", Port=81, meta={"rack": "2"}),
    instance("e", "2001:db8::5"),
    instance("c", "10.0.0.3", "down", "critical"),
    instance("d", "10.0.0.4", "my_db", Address="db.example.org", meta={"rack": "2"}),
    instance("e", "2001:db8::5", "alias", Address="a.node.consul"),
    instance("e", "2001:db8::5", "own", Address="own.service.consul"),
    instance(
        "a",
        "10.0.0.1",
        "dual",
        meta={"rack": "1", "rfc1035-x": "plain"},
        Address="10.8.8.8",
        TaggedAddresses={"lan_ipv6": {"Address": "fd00::5", "Port": 80}},
    ),
    *(instance(f"n{n:02}", f"10.1.0.{n}", "many") for n in range(100)),
)
SAME = (
    *(f"a.node.consul {kind}" for kind in ("A", "TXT", "ANY")),
    *(f"web.service.consul {kind}" for kind in ("A", "AAAA", "SRV", "SRV +tcp", "MX")),
    *("WeB.Service.DC1.consul", "b.example.node.dc1.consul", "e.node.consul AAAA"),
    *("PRIMARY.web.service.consul", "v1.2.web.service.consul", "other.web.service.consul"),
    *("_web._tcp.service.consul SRV", "_web._primary.consul SRV", "_web._udp.consul SRV"),
    *("_web._tcp.dc1.consul SRV", "_web._tcp.service.consul A"),
    *("my_db.service.consul", "my_db.service.consul SRV", "alias.service.consul"),
    *("own.service.consul AAAA", "0a090909.addr.dc1.consul", f"2001{0:028}.addr.consul AAAA"),
    *("down.service.consul", "x.service.consul", "x.node.consul", "x.query.consul"),
    *("web.service.dc9.consul", "-x 10.0.0.1", "-x 10.9.9.9", "-x 2001:db8::5", "example.org"),
    *("many.service.consul +tcp", "many.service.consul SRV +tcp"),
    *("many.service.consul SRV +bufsize=8192", "dual.service.consul", "dual.service.consul AAAA"),
)
COUNTED = ("A +noedns", "SRV +noedns", "A +bufsize=512", "A +bufsize=1232", "A +bufsize=4096")


async def test_dig_gets_the_same_answers_as_from_consul(start_consul, ports):
    port = ports.take()
    consul = await start_consul("one", arguments=[f"-dns-port={port}"])
    await elected(consul)
    async with server("one", "dc1", bootstrap=True) as one, serving(one) as ask:
        for body in CATALOG:
            await consul.call("PUT", "/v1/catalog/register", json.dumps(body).encode())
        await register(one, *CATALOG)
        ours, theirs = {}, {}
        for found, at in ((ours, ask.port), (theirs, port)):
            for question in SAME:
                reply = await dig(at, question)
                found[question] = (reply.status, reply.flags, reply.answer, reply.additional)
            for options in COUNTED:
                found[options] = len(
                    (await dig(at, f"many.service.consul +nocookie +ignore {options}")).answer
                )
    assert ours == theirs


async def test_dnsmasq_forwards_as_the_manual_says(tmp_path, ports):
    recipe = re.search(
        r"```ini\n(server=.*?)```", (ROOT / "docs/reference/dns.md").read_text(), re.DOTALL
    )[1]
    port, file = ports.take(), tmp_path / "consul.conf"
    alone = ["--no-daemon", "--no-resolv", "--no-hosts", "--bind-interfaces", "--stop-dns-rebind"]
    command = [require("dnsmasq"), *alone, "--listen-address=127.0.0.1", f"--port={port}"]
    dnsmasq = Process("dnsmasq", [*command, f"--conf-file={file}"], log=tmp_path / "log")
    async with server("one", "dc1", bootstrap=True) as one, serving(one) as ask:
        await register(one, instance("a", "10.0.0.1"))
        file.write_text(recipe.replace("8600", str(ask.port)))
        try:
            await dnsmasq.start()
            await eventually(lambda: "started" in dnsmasq.tail())
            assert (await dig(port, "web.service.consul")).data == ["10.0.0.1"]
            assert (await dig(port, "web.service.consul SRV +tcp")).data == [
                "1 1 80 a.node.dc1.consul."
            ]
            assert (await dig(port, "-x 10.0.0.1")).data == ["a.node.dc1.consul."]
            assert (await dig(port, "db.service.consul")).status == "NXDOMAIN"
        finally:
            await dnsmasq.close()
