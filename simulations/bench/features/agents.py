"""Starts a trial's agents, and sends them requests whose answers are checked."""

import asyncio
import base64
import json
import secrets
import subprocess
from functools import partial
from itertools import batched
from typing import Any
lazy from collections.abc import Callable, Iterable, Mapping
lazy from pathlib import Path

from simulations.bench.features.gaps import CONSUL
from simulations.bench.features.trial import require
from simulations.bench.load import Answer, LoadError, checked
from simulations.bench.participant import RELEASE
from simulations.bench.served import Served
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent, our_agent
from simulations.local.python import python_module
from simulations.local.wait import eventually
from simulations.peers.consul import ConsulAgent
lazy from simulations.bench.features.trial import Operation, Trial
lazy from simulations.bench.load import Client

__all__ = ["WITHIN", "Api", "Watchers", "certificates", "cpu_of", "start", "wait_for_leader"]

WITHIN = 60.0
"""Seconds allowed for a start, an election or a request."""
MAX_OPERATIONS = 64
"""Consul's limit for one transaction."""
_SETTINGS = {
    "encrypt": base64.b64encode(bytes(32)).decode(),
    "limits": {"http_max_conns_per_client": 0},
}


async def start(
    trial: Trial,
    name: str,
    settings: Mapping[str, object] | None = None,
    *,
    server: bool = True,
    datacenter: str = "dc1",
) -> Served:
    """Start an agent of the trial's system, with a gossip key. A server is the leader on return."""
    folder = trial.folder / name
    folder.mkdir()
    file = folder / "settings.json"
    file.write_text(json.dumps({**_SETTINGS, **(settings or {})}))
    place: dict[str, Any] = {"ports": trial.ports, "folder": folder, "server": server}
    arguments = [f"-config-file={file}", f"-datacenter={datacenter}"]
    if settings and "store" in settings:
        arguments.append("-bootstrap=false")  # servers on etcd elect their leader
    agent: LocalAgent
    if trial.system == CONSUL:
        agent = ConsulAgent(name, arguments=arguments, log_level="info", **place)
    else:
        command = trial.run.release if trial.system == RELEASE else DEFAULT_COMMAND
        agent = our_agent(name, arguments=arguments, command=command, **place)
    trial.stack.push_async_callback(agent.process.close)
    await agent.start()
    await agent.ready(WITHIN)
    served = Served(trial.system, agent)
    if server:
        await wait_for_leader(served)
    return served


async def wait_for_leader(served: Served, query: str = "") -> None:
    """Wait until the agent gets an answer from a leader. `query` may name a datacenter or a token."""
    await eventually(
        lambda: served.agent.call("GET", f"/v1/catalog/nodes?consistent&{query}"),
        within=WITHIN,
        what=lambda: f"a leader answers{served.agent.process.tail()}",
    )


def certificates(folder: Path) -> dict[str, str]:
    """Create a CA and a server's certificate, and return the settings that name them."""
    for words in (("ca", "create"), ("cert", "create", "-server")):
        command = [*python_module("agent"), "tls", *words]
        subprocess.run(command, cwd=folder, check=True, capture_output=True)
    return {
        "ca_file": str(folder / "consul-agent-ca.pem"),
        "cert_file": str(folder / "dc1-server-consul-0.pem"),
        "key_file": str(folder / "dc1-server-consul-0-key.pem"),
    }


def cpu_of(*agents: Served) -> Callable[[], float]:
    """Return a clock for the CPU seconds of these agents together."""
    return lambda: sum(agent.cpu() for agent in agents)


async def _connect(trial: Trial, served: Served) -> Client:
    """Send a first request at once, because our agent soon closes a connection that has sent none."""
    (client,) = await trial.stack.enter_async_context(served.connected(1))
    await client.call(served.request("GET", "/v1/agent/members"), within=WITHIN)
    return client


class Api:
    """One kept connection to an agent. `query` is added to each request."""

    def __init__(self, served: Served, client: Client, query: str = "") -> None:
        self.served = served
        self._client = client
        self._query = query

    @classmethod
    async def open(cls, trial: Trial, served: Served, query: str = "") -> Api:
        """Connect until the end of the trial."""
        return cls(served, await _connect(trial, served), query)

    def adding(self, query: str) -> Api:
        """Return the same connection with another `query`."""
        return Api(self.served, self._client, query)

    def request(self, method: str, target: str, body: bytes = b"") -> bytes:
        """Encode a request."""
        if self._query:
            target += ("&" if "?" in target else "?") + self._query
        return self.served.request(method, target, body)

    async def call(self, method: str, target: str, body: object = b"", *, has: str) -> Answer:
        """Send a request. Raise unless the status is 200 and the answer `has` that text.

        A body that is not bytes is sent as JSON.
        """
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        answer = await self._client.call(self.request(method, target, data), within=WITHIN)
        require(has.encode() in answer.body, f"{target} has {has}: {answer.body[:200]!r}")
        return answer

    def reading(self, target: str, *, has: str) -> Operation:
        """Return the operation that reads a target."""
        return partial(self.call, "GET", target, has=has)

    async def put(self, key: str, value: bytes = b"") -> None:
        """Write a key. Its value is by default new, since writing the old one may be skipped."""
        await self.call("PUT", f"/v1/kv/{key}", value or _new_value(), has="true")

    async def put_all(self, keys: Iterable[str]) -> None:
        """Write many keys, in as few transactions as possible."""
        value = base64.b64encode(_new_value()).decode()
        for batch in batched(keys, MAX_OPERATIONS, strict=False):
            operations = [{"KV": {"Verb": "set", "Key": key, "Value": value}} for key in batch]
            await self.call("PUT", "/v1/txn", operations, has=batch[-1])

    async def register(self, bodies: Iterable[bytes]) -> None:
        """Register services in the catalog."""
        for body in bodies:
            await self.call("PUT", "/v1/catalog/register", body, has="true")


def _new_value() -> bytes:
    return secrets.token_hex(50).encode()


class Watchers:
    """Blocking queries for one target, each on a connection of its own."""

    def __init__(self, api: Api, clients: list[Client], target: str) -> None:
        self._api = api
        self._clients = clients
        self._target = target
        self._answers: list[asyncio.Future[Answer | LoadError]] = []
        self._index = 0

    @classmethod
    async def open(cls, trial: Trial, api: Api, target: str, count: int) -> Watchers:
        """Connect until the end of the trial."""
        return cls(api, [await _connect(trial, api.served) for _ in range(count)], target)

    async def block(self) -> None:
        """Send all queries, and give the agents the time to take them in."""
        self._index = (await self._api.call("GET", self._target, has="")).index
        separator = "&" if "?" in self._target else "?"
        request = self._api.request("GET", f"{self._target}{separator}index={self._index}")
        self._answers = [asyncio.get_running_loop().create_future() for _ in self._clients]
        for client, answer in zip(self._clients, self._answers, strict=True):
            client.ask(request, answer.set_result)
        await self._api.served.settled(busy=0.2)
        require(not any(answer.done() for answer in self._answers), "the queries block")

    async def wake(self, change: Operation) -> None:
        """Make a change, and wait until each query has a new index."""
        await change()
        async with asyncio.timeout(WITHIN):
            answers = await asyncio.gather(*self._answers)
        require(all(checked(one).index != self._index for one in answers), "all see the change")
