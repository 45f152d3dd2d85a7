"""Kill an agent at random moments while events flow, and check the feed of every agent."""

import asyncio
import contextlib
import random
from collections import Counter
from dataclasses import dataclass, field
from itertools import count
from typing import Any
lazy from collections.abc import Collection, Sequence
lazy from pathlib import Path

from gossip.wire.address import join_host_port
from simulations.cluster.cluster import LocalCluster
from simulations.local.agent import DEFAULT_COMMAND
from simulations.local.wait import eventually
from simulations.peers.release import release_command
lazy from simulations.local.agent import LocalAgent

__all__ = [
    "MEMBERS",
    "WITHIN",
    "FeedReport",
    "check_feed",
    "kill_agent",
    "program_of",
    "start_pool",
]

MEMBERS = ("sender", "bystander", "victim")
MAX_LIFE = 0.6
"""The most seconds from an answer to the next kill. One kill in four does not wait for an answer."""
FIRE_INTERVAL = 0.01
MAX_READ_INTERVAL = 0.1
WITHIN = 60.0
"""Seconds allowed for a start, and for the last events to arrive."""


@dataclass
class FeedReport:
    """The results of the kills. `wrong` describes each violation."""

    kills: int = 0
    accepted: dict[str, list[str]] = field(default_factory=dict)
    """The names of the events whose ``fire`` was answered, by sender."""
    read: int = 0
    """Entries that the victim's reader got."""
    wrong: list[str] = field(default_factory=list)


@dataclass
class _Reader:
    """Reads an agent's feed, each time from the last cursor."""

    agent: LocalAgent
    cursor: str = ""
    entries: list[dict[str, Any]] = field(default_factory=list)

    async def catch_up(self) -> None:
        while True:
            page, self.cursor = await self.agent.feed(self.cursor)
            if not page:
                return
            self.entries += page

    async def follow(self) -> None:
        while True:
            with contextlib.suppress(OSError):
                await self.catch_up()
            await asyncio.sleep(random.uniform(0, MAX_READ_INTERVAL))

    async def wait_for(self, names: Collection[str]) -> None:
        async def has_all() -> bool:
            await self.catch_up()
            return {entry.get("Name") for entry in self.entries}.issuperset(names)

        with contextlib.suppress(TimeoutError):  # the check names what is missing
            await eventually(has_all, within=WITHIN, every=0.1)


async def kill_agent(kills: int, folder: Path, *, seed: int | None = None) -> FeedReport:
    """Kill and restart one of three agents, using the empty `folder` for their files.

    The victim and one other agent fire. `seed` fixes the kill times.
    """
    dice, report = random.Random(seed), FeedReport()
    async with contextlib.AsyncExitStack() as stack:
        sender, _, victim = agents = await start_pool(folder, stack)
        follower = _Reader(victim)
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(follower.follow())]
            for agent in (sender, victim):
                accepted = report.accepted[agent.name] = []
                tasks.append(group.create_task(_fire(agent, accepted)))
            for _kill in range(kills):
                if dice.random() >= 0.25:
                    await victim.ready(WITHIN)
                await asyncio.sleep(dice.uniform(0, MAX_LIFE))
                if not victim.process.running:
                    report.wrong.append(f"the victim ended by itself{victim.process.tail()}")
                await victim.process.kill()
                report.kills += 1
                await victim.start()
            await victim.ready(WITHIN)
            for task in tasks:
                task.cancel()
        names = {name for accepted in report.accepted.values() for name in accepted}
        for reader in (follower, *map(_Reader, agents)):
            await reader.wait_for(names)
            who = "the victim's reader" if reader is follower else reader.agent.name
            report.wrong += [f"{who}: {line}" for line in check_feed(reader.entries, names)]
        report.read = len(follower.entries)
    return report


def program_of(release: str | None, folder: Path) -> tuple[str, ...]:
    """Return the ``gossip`` program of this checkout, or of a `release` unpacked below `folder`."""
    if not release:
        return DEFAULT_COMMAND
    (folder / "release").mkdir()
    command = release_command(release, folder / "release")
    # After a path, "agent" is the subcommand. After the launcher, it is the module.
    return command[:1] if "/" in release else command


async def start_pool(
    folder: Path, stack: contextlib.AsyncExitStack, config: str | None = None
) -> list[LocalAgent]:
    """Start and join the `MEMBERS`. `config` names a file in the folder of each."""
    cluster = LocalCluster(0, folder=folder, start_within=WITHIN, fork=False)
    await stack.enter_async_context(cluster)
    for name in MEMBERS:
        arguments = [f"-retry-join={join_host_port(*first.gossip)}" for first in cluster.agents[:1]]
        if config:
            arguments.append(f"-config-file={folder / name / config}")
        await cluster.start([cluster.add(*arguments, name=name)])
    await cluster.complete(within=WITHIN)
    return cluster.agents


async def _fire(agent: LocalAgent, accepted: list[str]) -> None:
    for number in count():
        name = f"{agent.name}-{number:08}"
        with contextlib.suppress(OSError):
            await agent.fire(name)
            accepted.append(name)
        await asyncio.sleep(FIRE_INTERVAL)


def check_feed(entries: Sequence[dict[str, Any]], due: Collection[str]) -> list[str]:
    """Describe how a whole feed breaks the promise. It must hold the events named in `due`.

    The names of each sender's events must be distinct, and sort in the order of firing.
    """
    wrong = [f"a notice: {entry}" for entry in entries if entry["Kind"] != "event"]
    events = [entry for entry in entries if entry["Kind"] == "event"]
    names = Counter(event["Name"] for event in events)
    if lacking := sorted(set(due) - set(names)):
        wrong.append(f"{len(lacking)} events are missing, first {lacking[:5]}")
    if repeated := [name for name, times in names.items() if times > 1]:
        wrong.append(f"{len(repeated)} events are repeated, first {repeated[:5]}")
    newest: dict[str, dict[str, Any]] = {}
    for event in events:
        if event["Run"] is None:  # from other software, which promises no order
            continue
        before = newest.get(event["Run"], {"Seq": 0, "Name": ""})
        if event["Seq"] != before["Seq"] + 1 or event["Name"] < before["Name"]:
            wrong.append(f"{event['Name']} (seq {event['Seq']}) follows seq {before['Seq']}")
        newest[event["Run"]] = event
    return wrong
