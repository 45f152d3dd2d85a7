"""Run one library member, without the agent, controlled through standard input.

The commands are ``join HOST:PORT``, ``fire NAME PAYLOADHEX``, ``leave``, ``members`` and ``stats``.
Startup and every command except ``fire`` print ``=ok`` or ``=error TEXT``. Events are printed as
JSON lines, ``[monotonic seconds, kind, name]``, in at most one write per 20 ms. The process exits
when standard input closes.
"""

import argparse
import asyncio
import json
import os
import sys
import time
from collections import deque
from pathlib import Path
lazy from collections.abc import Awaitable, Callable, Sequence

from gossip import (
    Cluster,
    Config,
    Gap,
    GossipError,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    UserEvent,
)
from simulations.bench.news import Kind

FLUSH_AFTER = 0.02
AT_ONCE = 64
"""Fires under way at most, as many as the requests that a benchmark sends to one agent."""


class Output:
    """Writes lines to standard output in batches."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self._timer: asyncio.TimerHandle | None = None

    def add(self, line: str) -> None:
        """Write this line soon."""
        self._lines.append(line)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(FLUSH_AFTER, self.flush)

    def flush(self) -> None:
        """Write everything now."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        lines, self._lines = self._lines, []
        sys.stdout.write("".join(f"{line}\n" for line in lines))
        sys.stdout.flush()


class Commands:
    """Lines from standard input."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[str | None] = asyncio.Queue()
        self._rest = b""
        os.set_blocking(0, False)
        asyncio.get_running_loop().add_reader(0, self._read)

    def _read(self) -> None:
        data = os.read(0, 1 << 16)
        if not data:
            asyncio.get_running_loop().remove_reader(0)
            self._queue.put_nowait(None)
            return
        *lines, self._rest = (self._rest + data).split(b"\n")
        for line in lines:
            self._queue.put_nowait(line.decode())

    async def next(self) -> str | None:
        """The next line, None at the end."""
        return await self._queue.get()


async def report(cluster: Cluster, output: Output) -> None:
    """Print the cluster's member and user events."""
    async for event in cluster.subscribe(limit=1 << 18):
        now = time.monotonic()
        match event:
            case UserEvent(name=name):
                kind = Kind.EVENT
            case MemberJoined(member=member):
                kind, name = Kind.JOINED, member.name
            case MemberLeft(member=member):
                kind, name = Kind.LEFT, member.name
            case MemberFailed(member=member):
                kind, name = Kind.FAILED, member.name
            case Gap(missed=missed):
                output.add(f"=error the observer itself missed {missed} events")
                continue
            case _:  # no figure measures updates or reaping
                continue
        output.add(f'[{now!r},"{kind.value}",{json.dumps(name)}]')


async def obey(cluster: Cluster, command: str, argument: str, output: Output) -> bool:
    """Run one command. Return False if the member should exit."""
    match command:
        case "fire":
            name, _, payload = argument.partition(" ")
            await cluster.fire(name, bytes.fromhex(payload), coalesce=False)
            return True
        case "join":
            await cluster.join([argument], ignore_old_events=True)
        case "leave":
            await cluster.leave()
        case "members":
            output.add(json.dumps({m.name: m.status.name.lower() for m in cluster.members()}))
        case "stats":
            output.add(json.dumps(cluster.stats()))
        case _:
            raise GossipError(f"no command {command!r}")
    output.add("=ok")
    output.flush()
    return command != "leave"


async def serve(
    cluster: Cluster, next_line: Callable[[], Awaitable[str | None]], output: Output
) -> None:
    """Run commands until ``leave`` or the end of the input.

    Fires overlap, as an agent's requests do. One at a time, each would wait for its own write.
    """

    async def attempt(command: str, argument: str) -> bool:
        try:
            return await obey(cluster, command, argument, output)
        except (GossipError, OSError, ValueError) as error:
            output.add(f"=error {command}: {' '.join(str(error).split())}")
            output.flush()
            return True

    fires: deque[asyncio.Task[bool]] = deque()

    async def await_fires(left: int = 0) -> None:
        while len(fires) > left:
            await fires.popleft()

    while (line := await next_line()) is not None:
        command, _, argument = line.partition(" ")
        if command == "fire":
            await await_fires(left=AT_ONCE - 1)
            fires.append(asyncio.create_task(attempt(command, argument)))
        else:
            await await_fires()
            if not await attempt(command, argument):
                break
    await await_fires()


def new_loop(kind: str) -> asyncio.AbstractEventLoop:
    """The event loop of this kind; ``auto`` is uvloop where that is installed."""
    if kind != "asyncio":
        try:
            import uvloop  # noqa: PLC0415 - optional, and takes 20 ms to import
        except ImportError:
            if kind == "uvloop":
                raise
        else:
            return uvloop.new_event_loop()
    return asyncio.new_event_loop()


async def run(name: str, port: int, folder: Path | None, *, quiet: bool) -> None:
    """Run a member until it receives ``leave`` or standard input closes."""
    output = Output()
    cluster = Cluster(
        Config.lan(name, bind="127.0.0.1", port=port),
        snapshot=folder and folder / "snapshot",
        event_log=folder and folder / "events",
    )
    reporters = [] if quiet else [asyncio.create_task(report(cluster, output))]
    await asyncio.sleep(0)  # subscribe before startup emits our own join event
    async with cluster:
        commands = Commands()
        output.add("=ok")
        output.flush()
        await serve(cluster, commands.next, output)
    await asyncio.gather(*reporters)
    output.flush()


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the node; returns its exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.library_member", description=__doc__
    )
    parser.add_argument("name", help="node name")
    parser.add_argument("port", type=int, help="gossip port on 127.0.0.1")
    parser.add_argument("-loop", choices=("auto", "asyncio", "uvloop"), default="auto")
    parser.add_argument("-data-dir", type=Path, help="keep a snapshot and an event log there")
    parser.add_argument("-quiet", action="store_true", help="do not print events")
    options = parser.parse_args(arguments)
    with asyncio.Runner(loop_factory=lambda: new_loop(options.loop)) as runner:
        runner.run(run(options.name, options.port, options.data_dir, quiet=options.quiet))
    return 0


if __name__ == "__main__":
    sys.exit(main())
