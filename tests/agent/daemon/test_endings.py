"""Every start and stop of an agent finishes; `tests/support/endings.py` has the method."""

import json
from contextlib import AsyncExitStack

import pytest

from agent.config.node_id import ensure_node_id
from agent.config.parse import parse
from agent.daemon.daemon import Daemon
from tests.support.agents import eventually, parse_answer, raw_exchange
from tests.support.endings import Matrix, Subject
from tests.support.etcd import etcd_cluster

pytestmark = pytest.mark.system

PORT_FLAGS = ("http", "dns", "serf-lan", "serf-wan", "server")


class Agent(Subject):
    """An agent with a handler, checks, DNS, Serf's RPC and the flight recorder."""

    def __init__(self, folder, ports, *flags):
        super().__init__(folder / "data", [ports.take() for _ in range(len(PORT_FLAGS) + 1)])
        self.ran = folder / "ran"
        self.is_server = "-server" in flags
        self.lives = []
        check = {"name": "self", "tcp": f"127.0.0.1:{self.ports[0]}", "interval": "1s"}
        (folder / "config.json").write_text(json.dumps({"checks": [check]}))
        self.flags = [
            *(f"-{name}-port={port}" for name, port in zip(PORT_FLAGS, self.ports, strict=False)),
            f"-rpc-addr=127.0.0.1:{self.ports[-1]}",
            f"-config-file={folder / 'config.json'}",
            f"-data-dir={self.folder}",
            f"-event-handler=user:job=cat >>{self.ran}",
            "-node=one",
            "-bind=127.0.0.1",
            *flags,
        ]
        self.folder.mkdir(0o700)

    def make(self):
        config = parse(self.flags)
        assert config.record_size
        return Daemon(config, ensure_node_id(config))

    async def ask(self, method, target, body=b""):
        head = f"{method} /v1/{target} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n"
        return parse_answer(await raw_exchange(self.ports[0], head.encode() + body))

    async def use(self, _daemon):
        earlier = list(self.lives)
        self.lives.append(name := str(len(earlier)))
        assert (await self.ask("GET", "agent/services")).json.keys() == set(earlier[-1:])
        for old in earlier[-1:]:
            assert (await self.ask("PUT", f"agent/service/deregister/{old}")).status == 200
        service = json.dumps({"Name": name, "Check": {"TTL": "1h"}}).encode()
        assert (await self.ask("PUT", "agent/service/register", service)).status == 200
        fired = await self.ask("PUT", "event/fire/job?receipts=handled", name.encode())
        assert fired.json["Receipts"]["Complete"]
        assert self.ran.read_text().split() == self.lives
        if self.is_server:
            await eventually(lambda: self.stores(name))
            keys = (await self.ask("GET", "kv/?keys")).json
            assert sorted(keys) == sorted(self.lives)

    async def stores(self, key):
        return (await self.ask("PUT", f"kv/{key}")).status == 200

    async def after_failed_start(self, daemon):
        await daemon.close()


@pytest.fixture(params=["client", "sqlite", "etcd"])
async def matrix(request, tmp_path, ports, monkeypatch):
    async with AsyncExitStack() as stack:
        flags = {"client": [], "sqlite": ["-server", "-bootstrap"]}.get(request.param)
        if flags is None:
            etcd = await stack.enter_async_context(etcd_cluster(tmp_path))
            flags = ["-server", f"-store={etcd.url()}"]
        yield Matrix(Agent(tmp_path, ports, *flags), monkeypatch, pause=0.002)


@pytest.mark.timeout(300)
async def test_a_step_that_raises_skips_no_other(matrix):
    assert await matrix.fail_steps() > 50


once_and_again = pytest.mark.parametrize("again", [False, True], ids=["once", "again"])


@pytest.mark.timeout(300)
@once_and_again
async def test_a_cancel_at_each_wait_of_a_start_leaves_nothing(matrix, again):
    assert await matrix.cancel_starts(again=again) > 10


@pytest.mark.search(matrix=["client", "sqlite"], again=[False])
@pytest.mark.timeout(300)
@once_and_again
async def test_a_cancel_at_each_wait_and_step_of_a_stop_leaves_nothing(matrix, again):
    assert await matrix.cancel_stops(again=again) > 10
