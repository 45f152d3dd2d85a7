"""Lets the client of a write hang up at a chosen wait of its handler, and lists what the write left.

`play` builds a new world of virtual machines for each attempt. The worlds have one seed, so two of
them differ only by what the request did. No route needs a witness of its own: `traces` reads the
same API routes, log lines and files for all.
"""

import asyncio
import json
import logging
import re
import types
from collections import Counter
from contextlib import ExitStack
from dataclasses import dataclass
from unittest.mock import patch
lazy from collections.abc import Callable

from agent.http.dispatcher import Dispatcher
from agent.http.endpoint import Call
from agent.http.guard import Caller
from tests.agent.released.machines import new_machines
from tests.support import internals

WORD = "zebra"
"""The name of whatever a write makes or deletes. Binary files are compared by counting it."""
MASTER = "the-master-token"
READS = (
    "/v1/agent/history",
    "/v1/agent/members",
    "/v1/agent/services",
    "/v1/agent/checks",
    "/v1/event/consumers",
    "/v1/event/list",
    "/v1/event/retained",
)
SERVER_READS = (
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/health/state/any",
    "/v1/kv/?recurse",
    "/v1/session/list",
    "/v1/acl/list",
    f"/v1/coordinate/node/{WORD}",
)
_BY_CHANCE = re.compile(
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)|/\S*gossip-\S+"
)
"""IDs, times and temporary folders."""


@dataclass
class Write:
    """One request to the agent `a`.

    Attributes:
        request: the method, and the target after ``/v1/``. `world` may fill in its ``{}``.
        world: starts the agents on the `Machines` that it gets.
        shows: a part of the name of a trace that the write must change.
        seconds: after these the traces are read, and nothing may wait any more.
        meanwhile: acts on the machines one second after the request.
        may_be_dropped: an early hang-up may keep the write from having any effect.
    """

    request: str
    world: Callable
    shows: str
    body: object = b""
    token: str = ""
    seconds: float = 3
    meanwhile: Callable | None = None
    may_be_dropped: bool = False

    @property
    def method(self):
        return self.request.split()[0]

    @property
    def target(self):
        return f"/v1/{self.request.split()[1]}"


@dataclass
class Result:
    """What one attempt has left.

    Attributes:
        waits: the different places at which the write's handlers waited, at any agent.
        status: None if the client got no answer.
        unfinished: the agents that still ran a write, or collected receipts.
    """

    traces: dict
    waits: list
    status: int | None
    unfinished: list


class _Client:
    """Sends a write, and hangs up when a handler reaches the wait `hang_up_at`."""

    def __init__(self, loop, hang_up_at):
        self.waits = []
        self.task = None
        self._loop = loop
        self._hang_up_at = hang_up_at
        self._fans_out = False
        self._requests = {}  # the task in which each machine has received the write

    def send(self, agent, write, target):
        body = write.body if isinstance(write.body, bytes) else json.dumps(write.body).encode()
        headers = {"X-Consul-Token": write.token} if write.token else {}

        async def read_body(_limit):
            return body

        self._fans_out = "dc=*" in target
        call = Call(agent.agent, write.method, target, headers, read_body)
        with self._loop.on_machine(self._loop.machines["a"]):
            answering = agent.http.dispatcher.dispatch(call, Caller(None, None, headers))
            self.task = self._loop.create_task(answering)

    def patches(self, method):
        dispatch, handle = Dispatcher.dispatch, internals.handle_or_forward(Dispatcher)

        def is_ours(call):
            return call.from_client and call.method == method

        async def watched_dispatch(dispatcher, call, *args, **options):
            if is_ours(call):
                self._requests.setdefault(self._loop.here().name, asyncio.current_task())
            return await dispatch(dispatcher, call, *args, **options)

        async def watched_handle(dispatcher, route, call):
            handling = handle(dispatcher, route, call)
            return await (_stepped(handling, self._note_wait) if is_ours(call) else handling)

        yield patch.object(Dispatcher, "dispatch", watched_dispatch)
        yield patch.object(Dispatcher, internals.handle_or_forward.name, watched_handle)

    def _note_wait(self, place):
        machine = self._loop.here().name
        wait = f"{machine}: {place}"
        if wait in self.waits:
            return
        self.waits.append(wait)
        if wait == self._hang_up_at:
            self._hang_up(machine)

    def _hang_up(self, machine):
        """Cancel the request's task, as aiohttp does.

        An agent that has forwarded the request may reset its connection too. That reset arrives in
        this very moment. But for ``?dc=*``, the first agent must keep its connections.
        """
        self.task.cancel()
        if machine != "a" and not self._fans_out:
            self._requests[machine].cancel()


@types.coroutine
def _stepped(work, on_wait):
    """Run a coroutine, and call `on_wait` with its chain of awaits whenever it suspends."""
    step, value = work.send, None
    while True:
        try:
            awaited = step(value)
        except StopIteration as end:
            return end.value
        on_wait(_chain_of(work))
        try:
            step, value = work.send, (yield awaited)
        except BaseException as error:  # noqa: BLE001 - the coroutine gets it
            step, value = work.throw, error


def _chain_of(work):
    places = []
    while frame := getattr(work, "cr_frame", None):
        places.append(f"{frame.f_code.co_name}:{frame.f_lineno}")
        work = work.cr_await
    return " > ".join(places)


class _Lines(logging.Handler):
    """Counts each machine's log lines, except those about the connection that has ended."""

    def __init__(self, loop):
        super().__init__(logging.INFO)
        self.counts = Counter()
        self._loop = loop

    def emit(self, record):
        if record.name != "agent.forward.forwarder":
            self.counts[f"{self._loop.here().name} logs {_masked(record.getMessage())}"] += 1


def _masked(text):
    return _BY_CHANCE.sub("*", text)


def play(write, *, sends=True, hang_up_at=None):
    """Build the world, send the write, and return the `Result`. Logging must be at INFO."""
    with new_machines() as machines, ExitStack() as stack:
        loop = machines.fleet.loop
        target = write.target.format(write.world(machines))
        agents = internals.fleet_agents(machines.fleet)
        client, lines = _Client(loop, hang_up_at), _Lines(loop)
        logging.root.addHandler(lines)
        stack.callback(logging.root.removeHandler, lines)
        for one in client.patches(write.method):
            stack.enter_context(one)
        if sends:
            client.send(agents["a"], write, target)
        machines.wait(1)
        if write.meanwhile:
            write.meanwhile(machines)
        machines.wait(write.seconds - 1)
        stack.close()
        unfinished = [name for name, agent in agents.items() if _is_busy(agent)]
        has_answer = sends and client.task.done() and not client.task.cancelled()
        status = client.task.result().status if has_answer else None
        return Result(traces(machines) | lines.counts, client.waits, status, unfinished)


def _is_busy(agent):
    cluster = agent.agent.cluster
    return bool(agent.http.dispatcher.writes or cluster.node.receipts.tallies)


def traces(machines):
    """Return the agents' answers, runs of handlers and notifications. Then end them, and add their files."""
    found = {"messages": len(machines.fleet.inbox)}
    names = machines.fleet.running
    for name in names:
        found[f"{name} ran"] = list(machines.ran[name])
        config = machines.fleet.monitor(name).agent.config
        for target in READS + (SERVER_READS if config.server else ()):
            token = (
                f"{'&' if '?' in target else '?'}token={MASTER}" if config.acl_datacenter else ""
            )
            status, body = machines.request(name, "GET", target + token)
            found[f"{name} answers {target}"] = status, _masked(body.decode())
    machines.run(machines.fleet.close())  # an agent saves its history only from time to time
    for name in names:
        found |= _files(name, machines.data_dir(name))
    return found


def _files(name, folder):
    found = {}
    for path in sorted(folder.rglob("*")):
        if path.is_file():
            data = path.read_bytes()
            content = data if path.suffix == ".keyring" else data.count(WORD.encode())
            found[f"{name} stores {path.relative_to(folder)}"] = content
    return found
