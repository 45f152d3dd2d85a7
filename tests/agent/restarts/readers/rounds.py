"""Fire bursts while an agent and its readers are disturbed, and record what the readers get."""

import asyncio
import contextlib
import json
import random
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path

from gossip.wire.address import join_host_port
from simulations.cluster.cluster import LocalCluster
from simulations.local.agent import HOST
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from simulations.peers.rpc import SerfRpc
from tests.agent.restarts.feed import WITHIN, program_of
from tests.agent.restarts.readers.clients import NUMBER, READERS, Target
from tests.agent.restarts.readers.record import Kind, Record
from tests.agent.restarts.readers.rules import judge
lazy from tests.agent.restarts.readers.clients import Reader

__all__ = ["ROUNDS", "disturb_readers"]

ROUNDS = ("local", "remote", "pause", "stop", "kill")
"""The agent that is read fires itself, or its peer does. In the last three, it is absent meanwhile."""
BURSTS = (3, 300, 700, 1500, 2500)
WANTED = "deploy"
"""The name that half of the readers ask for. Each burst ends with it."""
LOG_SIZE = 16 << 20
SMALL_LOG_SIZES = (100_000, 400_000)
OVERHEAD = 256 + 64
"""The most that an event counts against the log's size, beyond its payload."""
IN_FLIGHT = 50
"""Events that are fired without waiting for an answer."""


async def disturb_readers(
    cycles: int,
    folder: Path,
    *,
    seed: int,
    release: str | None = None,
    program: Sequence[str] = (),
    progress: Callable[[str], object] = lambda _: None,
) -> tuple[Record, list[str]]:
    """Fire a burst per cycle. Return the record and the violations.

    Every five cycles have each kind of round and each size of burst. `seed` fixes all choices, but
    not the timing of the processes. `folder` must be empty. `program` replaces the ``gossip``
    command, as for a planted bug. A `release` gets no consumers, since it may have none.
    """
    dice, wrong = random.Random(seed), []
    log_size = dice.choice((LOG_SIZE, LOG_SIZE, LOG_SIZE, *SMALL_LOG_SIZES))
    payload_size = dice.choice((20, 400, 400))
    progress(f"a log of {log_size} bytes, payloads of {payload_size}")
    record = Record(capacity=log_size // (payload_size + OVERHEAD))
    if release is not None:
        record.kinds = tuple(kind for kind in Kind if kind is not Kind.CONSUMER)
    async with contextlib.AsyncExitStack() as stack:
        command = tuple(program) or program_of(release, folder)
        target, peer = await _start(folder, stack, command, log_size)
        trial = _Trial(target, peer, record, dice, payload_size)
        for reader in trial.readers:
            stack.push_async_callback(reader.close)
            await reader.connect(anew=True)
        try:
            await trial.fire(target, 1)
            await trial.read_log()
            await trial.settle()
            rounds: list[tuple[str, int]] = []
            for cycle in range(cycles):
                if not rounds:
                    rounds = list(zip(dice.sample(ROUNDS, 5), dice.sample(BURSTS, 5), strict=True))
                kind, size = rounds.pop()
                progress(f"{cycle + 1}/{cycles} {kind}: {size} events from {record.fired}")
                await trial.play(kind, size)
                if dice.random() < 0.5 or cycle == cycles - 1:
                    await trial.settle()
        except (OSError, RuntimeError) as error:  # a timeout, or an agent that has ended
            wrong.append(f"stuck: {error}")
    return record, wrong + judge(record)


async def _start(
    folder: Path, stack: contextlib.AsyncExitStack, program: tuple[str, ...], log_size: int
) -> list[Target]:
    """Start the agent that is read, and a peer whose log keeps everything that the first misses."""
    ports = stack.enter_context(Ports())
    config = folder / "config.json"
    # Neither a pause nor a busy machine must make a member look failed.
    config.write_text(json.dumps({"ports": {"dns": -1}, "gossip_lan": {"suspicion_mult": 60}}))
    cluster = LocalCluster(0, folder=folder, command=(*program, "agent"), start_within=WITHIN)
    stack.push_async_callback(cluster.close)
    targets = []
    for name, size in (("read", log_size), ("peer", LOG_SIZE)):
        rpc = HOST, ports.take()
        flags = [f"-config-file={config}", f"-rpc-addr={join_host_port(*rpc)}"]
        agent = cluster.add(*flags, f"-event-log-size={size}", name=name)
        targets.append(Target(agent, rpc, program))
    await cluster.start()
    await cluster.join()
    await cluster.complete(within=WITHIN)
    return targets


class _Trial:
    """Plays the rounds of one record."""

    def __init__(
        self, target: Target, peer: Target, record: Record, dice: random.Random, payload_size: int
    ) -> None:
        self._target = target
        self._peer = peer
        self._record = record
        self._dice = dice
        self._payload_size = payload_size
        classes = [one for one in READERS if one.kind in record.kinds]
        self.readers = [one(target, record, name) for one in classes for name in ("", WANTED)]

    async def play(self, kind: str, size: int) -> None:
        """Fire a burst in two parts, and wait until the log has it. Readers may stay behind."""
        agent = self._target.agent
        sender = self._target if kind == "local" else self._peer
        for reader in self.readers:
            await self._disturb(reader)
        if kind == "pause":
            agent.process.pause()
        elif kind in {"stop", "kill"}:
            self._target.stopped.add(agent.process.pid)
            await (agent.process.stop(WITHIN) if kind == "stop" else agent.process.kill())
        first_part = self._dice.randrange(1, size)
        await self.fire(sender, first_part)
        for reader in self._dice.sample(self.readers, 2):
            await self._disturb(reader)
        await self.fire(sender, size - first_part)
        if kind == "pause":
            agent.process.resume()
        elif kind in {"stop", "kill"}:
            await agent.restart(WITHIN)
        if kind != "local":  # or the end of the burst could wait for the next push/pull
            await agent.join([self._peer.agent.gossip])
        await self.read_log()

    async def fire(self, sender: Target, count: int) -> None:
        """Fire events in order, of which a random share has the name `WANTED`."""
        share = self._dice.choice((0.01, 0.5, 1.0))
        names = [WANTED if self._dice.random() < share else "tick" for _ in range(count - 1)]
        names.append(WANTED)
        async with SerfRpc(sender.rpc, within=WITHIN) as rpc:
            for first in range(0, count, IN_FLIGHT):
                fires = []
                for name in names[first : first + IN_FLIGHT]:
                    payload = b"<event %d>" % self._record.fired
                    self._record.names.append(name)
                    fires.append(rpc.fire(name, payload.ljust(self._payload_size, b".")))
                await asyncio.gather(*fires)

    async def read_log(self) -> None:
        """Wait until the log's file has the newest event, and record its events.

        The payloads are found by their text. So this shares no code with the agent's readers, and
        does not wake them or hurry a write.
        """
        file = self._target.agent.folder / "data" / "events" / "log"
        newest = self._record.fired - 1

        def whole_log() -> bytes:
            data = file.read_bytes()
            return data if b"<event %d>" % newest in data else b""

        data = await eventually(whole_log, within=WITHIN, what=f"the log has {newest}", every=0.1)
        self._record.logs.append([int(number) for number in NUMBER.findall(data)])

    async def settle(self) -> None:
        """Let all readers catch up. No further event may be needed for that."""
        for reader in self.readers:
            reader.resume()

        def behind() -> list[str]:
            return [f"{r.kind} of {r.name or 'all'}" for r in self.readers if not r.is_current()]

        await eventually(
            lambda: not behind(),
            within=WITHIN,
            what=lambda: f"event {self._record.fired - 1} reaches {', '.join(behind())}",
        )

    async def _disturb(self, reader: Reader) -> None:
        """Draw a reader's speed, whether it pauses, and whether it reconnects or begins anew."""
        reader.delay = self._dice.choice((0.0, 0.0, 0.01, 0.05))
        if self._dice.random() < 0.4:
            reader.pause()
        else:
            reader.resume()
        if self._dice.random() < 0.3:
            await reader.connect(anew=self._dice.random() < 0.4)
