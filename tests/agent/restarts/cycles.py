"""Run and check kill-and-restart cycles."""

import asyncio
import contextlib
import os
import random
import time
from dataclasses import dataclass, field
lazy from pathlib import Path

from gossip import Cluster, Config, UserEvent
from gossip.serf.snapshot import Snapshot
from gossip.wire.address import join_host_port
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.python import python_module
from simulations.local.wait import eventually
from tests import ROOT

__all__ = ["Life", "Report", "Seen", "check_life", "run_cycles"]

STAYS, VICTIM = "stays", "victim"
MAX_LIFE = 0.6
"""The most seconds from a rejoin to the next kill. One kill in four does not wait to rejoin."""
REJOIN_WITHIN = 35.0
"""Seconds allowed for rejoining."""


@dataclass
class Report:
    """The results of the cycles. `wrong` describes each violation."""

    cycles: int = 0
    events: int = 0
    """Deliveries at the node that is killed."""
    again: int = 0
    """Redeliveries of events not yet in the snapshot. Background writes make some unavoidable."""
    worst_rejoin: float = 0.0
    """Seconds from the start of the process."""
    wrong: list[str] = field(default_factory=list)


@dataclass
class Life:
    """The journal of one victim process."""

    joined: bool
    events: list[tuple[int, str]]


async def run_cycles(count: int, folder: Path, *, seed: int | None = None) -> Report:
    """Kill and restart a node `count` times, using the empty `folder` for its files.

    `seed` fixes the kill times. With None they differ on every run.
    """
    dice = random.Random(seed)
    report = Report()
    with Ports() as ports:
        async with contextlib.AsyncExitStack() as stack:
            config = Config.local(STAYS, bind="127.0.0.1", port=ports.take())
            stays = await stack.enter_async_context(Cluster(config))
            seen = Seen(stays)
            for work in (_fire(stays), seen.follow()):
                stack.callback(asyncio.create_task(work).cancel)
            snapshot = folder / "snapshot"
            snapshot.write_text(f"alive: {STAYS} {join_host_port(*stays.local_address)}\n")
            await _cycles(report, count, folder, ports.take(), dice)
    report.wrong += seen.wrong
    return report


class Seen:
    """Checks at the surviving node that the victim's events have distinct Lamport times.

    The victim may reuse a time that it never broadcast.
    """

    def __init__(self, cluster: Cluster) -> None:
        self.wrong: list[str] = []
        self._events = cluster.subscribe(limit=1 << 20)
        self._names: dict[int, str] = {}

    async def follow(self) -> None:
        """Add each event of the victim, until the cluster closes."""
        async for event in self._events:
            if isinstance(event, UserEvent) and event.name.startswith(VICTIM):
                self.add(event.ltime, event.name)

    def add(self, ltime: int, name: str) -> None:
        """Record an event, and report a time that another event has used."""
        other = self._names.setdefault(ltime, name)
        if other != name:
            self.wrong.append(f"time {ltime} was used for {other} and for {name}")


async def _fire(cluster: Cluster) -> None:
    while True:
        await cluster.fire(f"{STAYS}-{os.urandom(4).hex()}", coalesce=False)
        await asyncio.sleep(0.02)


async def _cycles(report: Report, count: int, folder: Path, port: int, dice: random.Random) -> None:
    delivered: set[tuple[int, str]] = set()
    written = 0
    environment = {"PYTHONPATH": str(ROOT)}  # `tests` is not installed
    for number in range(count):
        journal = folder / f"journal-{number}"
        command = [*python_module("tests.agent.restarts.victim"), VICTIM, str(port)]
        command += [str(folder / "snapshot"), str(journal)]
        async with Process(VICTIM, command, log=folder / "log", environment=environment) as process:
            await _live(process, journal, dice, report)
            await process.kill()
        life = _read(journal)
        check_life(report, number, life, written)
        report.cycles += 1
        report.events += len(life.events)
        report.again += len(delivered & set(life.events))
        delivered |= set(life.events)
        file = Snapshot.replay((folder / "snapshot").read_bytes())
        if file.skipped:
            report.wrong.append(f"cycle {number}: {file.skipped} lines of the file were skipped")
        written = file.event_clock
        journal.unlink(missing_ok=True)


async def _live(process: Process, journal: Path, dice: random.Random, report: Report) -> None:
    """Let the victim run for a random time, usually counted from its rejoin."""
    if dice.random() < 0.25:
        await asyncio.sleep(dice.uniform(0, MAX_LIFE))
        return
    began = time.monotonic()
    await eventually(
        lambda: _read(journal).joined,
        within=REJOIN_WITHIN,
        what=lambda: f"{VICTIM} is back in its pool{process.tail()}",
        every=0.01,
    )
    report.worst_rejoin = max(report.worst_rejoin, time.monotonic() - began)
    await asyncio.sleep(dice.uniform(0, MAX_LIFE))


def check_life(report: Report, number: int, life: Life, written: int) -> None:
    """Report events that one life delivered twice, or at times up to `written`."""
    early = [ltime for ltime, _ in life.events if ltime <= written]
    if early:
        report.wrong.append(
            f"cycle {number}: events of times {early[:5]} delivered, {written} was written before"
        )
    if len(life.events) != len(set(life.events)):
        report.wrong.append(f"cycle {number}: an event was delivered twice in one life")


def _read(journal: Path) -> Life:
    text = journal.read_text() if journal.exists() else ""
    words = [line.split() for line in text.splitlines()]
    return Life(
        ["joined", STAYS] in words,
        [(int(word[1]), word[2]) for word in words if word[0] == "event"],
    )
