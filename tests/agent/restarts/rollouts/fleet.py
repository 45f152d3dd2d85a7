"""The agents, handlers and commands of a run of rollouts. Every action goes into its record."""

import asyncio
import contextlib
import json
import math
import shlex
import signal
import uuid
from itertools import count
from typing import Literal
lazy from collections.abc import Callable
lazy from pathlib import Path

from gossip.wire.address import join_host_port
from simulations.cluster.cluster import LocalCluster
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.agent.restarts.feed import WITHIN, program_of
from tests.agent.restarts.history import Fault
from tests.agent.restarts.rollouts.record import Command, Record, Survey
from tests.agent.restarts.witness import CONFIG, Journal

__all__ = ["BYSTANDER", "MEMBERS", "SELECTED", "Fleet"]

SELECTED = ("web-1", "web-2", "web-3", "web-4")
"""In the order of their turns."""
BYSTANDER = "db-1"
MEMBERS = (*SELECTED, BYSTANDER)
# A run takes some time, so that the runs of batches that were not waited for overlap.
_SCRIPT = r"""
member=${1##*/} journal=$1/../journal version=$(cat)
orders=$1/$version
end() { trap '' TERM; echo end $$ $1 >>"$journal"; exit $1; }
trap 'end 143' TERM
echo start $$ $member latest 0 $version >>"$journal"
sleep 0.1
while [ -e "$orders.hold" ]; do sleep 0.05; done
if [ -e "$orders.reboot" ]; then
    echo reboot $member >>"$journal"
    kill -TERM "$(cat "$1/pid")"
fi
if [ -e "$orders.fail" ]; then end 3; fi
end 0
"""


class Fleet:
    """The `MEMBERS`, of this checkout or of `release`. Closing `stack` ends all processes."""

    def __init__(self, folder: Path, stack: contextlib.AsyncExitStack, release: str | None) -> None:
        self._folder = folder
        self._stack = stack
        self._program = program_of(release, folder)
        self._journal = stack.enter_context(contextlib.closing(Journal(folder, MEMBERS)))
        self._cluster = LocalCluster(
            0, folder=folder, command=(*self._program, "agent"), start_within=WITHIN
        )
        stack.push_async_callback(self._cluster.close)
        self._agents = {
            name: self._cluster.add(f"-config-file={folder / name / CONFIG}", name=name)
            for name in MEMBERS
        }
        self._numbers = count(1)
        self._running: dict[str, tuple[Process, asyncio.Task[None]]] = {}
        self.record = Record(SELECTED, self._journal.history.runs, self._journal.history.faults)

    async def start(self) -> None:
        """Start the agents, and wait until they have joined."""
        script = self._folder / "script"
        script.write_text(_SCRIPT)
        for name, agent in self._agents.items():
            others = (other for other in self._agents.values() if other is not agent)
            handler = shlex.join(["sh", str(script), str(agent.folder)])
            config = {
                "event_handlers": [f"latest:deploy=exec {handler}"],
                "tags": {"app": name.partition("-")[0]},
                "retry_join": [join_host_port(*other.gossip) for other in others],
                "pid_file": str(agent.folder / "pid"),
                "ports": {"dns": -1},
                # A busy machine must not make a member look failed.
                "gossip_lan": {"suspicion_mult": 30, "gossip_interval": "50ms"},
            }
            agent.folder.mkdir()
            (agent.folder / CONFIG).write_text(json.dumps(config))
        await self._cluster.start()
        await self._cluster.join()
        await self._cluster.complete(within=WITHIN)

    async def until(self, condition: Callable[[], object], what: str) -> None:
        """Read the journal until a condition holds."""
        await eventually(lambda: self._journal.now() and condition(), within=WITHIN, what=what)

    # Handlers

    def order(self, action: Literal["hold", "reboot", "fail"], version: str, *members: str) -> None:
        """Make the handlers of a version wait for `release`, stop their agents, or fail."""
        for member in members:
            file = self._folder / member / f"{version}.{action}"
            file.touch()
            self._stack.callback(file.unlink, missing_ok=True)

    def release(self, version: str, member: str) -> None:
        """Let a held handler go on."""
        (self._folder / member / f"{version}.hold").unlink()

    async def begun(self, version: str, *members: str) -> None:
        """Wait until the handlers of these members have begun."""
        await self.until(
            lambda: {run.member for run in self.record.runs_of(version)}.issuperset(members),
            f"{version} begins at {', '.join(members)}",
        )

    async def idle(self) -> None:
        """Wait until no handler is at work."""
        await self.until(
            lambda: all(run.status is not None for run in self.record.runs), "the handlers end"
        )

    # Agents

    def stop(self, member: str) -> None:
        """Begin a clean stop."""
        self.record.stops.append(Fault("stop", member, self._journal.now()))
        self._agents[member].process.signal(signal.SIGTERM)

    async def restart(self, member: str) -> None:
        """Wait until an agent has exited, and start it again."""
        await self._agents[member].process.wait(WITHIN)
        now = self._journal.now()
        for stop in self.record.stops:
            if stop.member == member:
                stop.end = min(stop.end, now)
        await self._agents[member].restart(WITHIN)

    async def gather(self) -> None:
        """Let the handlers end, bring the stopped agents back, and wait until all see each other."""
        await self.idle()
        for member in [stop.member for stop in self.record.stops if stop.end == math.inf]:
            await self.restart(member)
        for agent in self._agents.values():
            if not agent.process.running:
                raise RuntimeError(f"{agent.name} ended by itself{agent.process.tail()}")
        await self._cluster.complete(within=WITHIN)

    # Commands

    async def roll_out(
        self, version: str, agent: str, batch: int, max_failures: int, wait: float = WITHIN / 2
    ) -> None:
        """Start a command of the current round. A version that was used before is resumed."""
        command = Command(version, agent, batch, max_failures, self._journal.now())
        self.record.rounds[-1].commands.append(command)
        flags = [f"-batch={batch}", f"-max-failures={max_failures}", f"-wait={wait:g}s"]
        flags.append(f"-id={uuid.uuid5(uuid.NAMESPACE_OID, version)}")
        process = self._command(agent, "event", *flags, "deploy", version)
        await self._stack.enter_async_context(process)

        async def follow() -> None:
            command.status = await process.wait(2 * WITHIN)
            command.end = self._journal.now()
            command.output = process.log.read_text()

        task = asyncio.create_task(follow())
        self._stack.callback(task.cancel)
        self._running[version] = process, task

    async def kill_command(self, version: str) -> None:
        """End a command with SIGKILL."""
        process, task = self._running.pop(version)
        await process.kill()
        await task

    async def commands_ended(self) -> None:
        """Wait until no command runs."""
        while self._running:
            _, (process, task) = self._running.popitem()
            await task
            await process.close()

    async def survey(self, agent: str) -> Survey:
        """Run ``gossip receipts``. Only a handler that starts meanwhile makes it ask again."""
        while True:
            await self.idle()
            runs = len(self.record.runs)
            async with self._command(agent, "receipts", "-format=json", "deploy") as process:
                status = await process.wait(WITHIN)
            at = self._journal.now()
            if len(self.record.runs) == runs:
                break
        try:
            members = json.loads(process.log.read_text())["Members"]
        except ValueError, KeyError:
            members = {}  # the judge reports it
        return Survey(agent, at, status, members)

    def _command(self, agent: str, name: str, *arguments: str) -> Process:
        address = f"-http-addr={self._agents[agent].url}"
        words = [*self._program, name, address, "-where=app=web", *arguments]
        return Process(f"gossip {name}", words, log=self._folder / f"command-{next(self._numbers)}")
