"""A genuine Prometheus finds the members through the documented job."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.agents import HASTY, running
from tests.support.pages import blocks, section
from tests.support.prerequisites import require, require_ipv6

pytestmark = pytest.mark.system

TAGS = {"app": "web", "a-b": "1", "a.b": "2", "a_b": "3", "größe/x": 'say "é"', "job": "mine"}


async def export(reader, writer):
    await reader.readuntil(b"\r\n\r\n")
    writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\nConnection: close\r\n\r\nx 1\n")
    writer.close()


async def test_a_failed_member_is_down_and_one_that_left_is_gone(tmp_path):
    binary, config = require("prometheus"), tmp_path / "prometheus.yml"
    require_ipv6()
    async with AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        port, scraped = ports.take(), ports.take()
        hosts = {"one": "127.0.0.1", "dies": "127.0.0.2", "leaves": "127.0.0.3", "six": "::1"}
        agents, exporters = {}, {}
        for name, host in hosts.items():
            agent = running(name, bind_addr=host, tags=TAGS, pool=HASTY)
            agents[name] = await stack.enter_async_context(agent)
            exporters[name] = await asyncio.start_server(export, host, scraped)
            stack.callback(exporters[name].close)
        for name in ("dies", "leaves"):
            await agents[name].agent.join(agents["one"].gossip)

        job = blocks("yaml", section("reference/metrics", "Find the members"))[0]
        job = job.replace("9100", str(scraped)).replace("15s", "1s").partition("\n")[2]
        jobs = [
            job.replace("8500", str(agents[name].port)).replace("node", name).rstrip()
            for name in ("one", "six")
        ]
        config.write_text("\n".join(["global: {scrape_interval: 1s}", "scrape_configs:", *jobs]))
        flags = [f"--web.listen-address=127.0.0.1:{port}", f"--storage.tsdb.path={tmp_path}/data"]
        prometheus = Process(
            "prometheus", [binary, f"--config.file={config}", *flags], log=tmp_path / "log"
        )
        await stack.enter_async_context(prometheus)

        async def ask(path):
            return (await request(("127.0.0.1", port), "GET", f"/api/v1/{path}")).json()["data"]

        async def shows(**expected):
            async def is_so():
                series = (await ask("query?query=up"))["result"]
                return {one["metric"]["member"]: int(one["value"][1]) for one in series} == expected

            await eventually(is_so, within=50, what=prometheus.tail, every=0.2)

        await shows(one=1, dies=1, leaves=1, six=1)
        found = {one["labels"]["member"]: one for one in (await ask("targets"))["activeTargets"]}
        assert found["six"]["labels"] == {
            "instance": f"[::1]:{scraped}",
            "job": "six",
            "member": "six",
            "datacenter": "dc1",
            "tag_app": "web",
        }
        assert set(TAGS.values()) <= set(found["six"]["discoveredLabels"].values())

        await agents["dies"].agent.stop()
        await eventually(
            lambda: agents["one"].agent.cluster.telemetry().members["failed"], within=30
        )
        exporters["dies"].close()
        await agents["leaves"].agent.leave()
        await shows(one=1, dies=0, six=1)
