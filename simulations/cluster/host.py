"""One node of an experiment: its agent, its programs, and the machine that they share."""

import asyncio
import time
lazy from pathlib import Path

lazy from simulations.cluster.disks import Disks
lazy from simulations.cluster.network.machines import Machine
lazy from simulations.cluster.programs import NodeProgram
lazy from simulations.local.agent import LocalAgent
lazy from simulations.local.program import Program

__all__ = ["Host"]


class Host:
    """One node.

    Attributes:
        machine: the node's namespace, or None if it shares this process's network.
        datacenter: empty in a plan without datacenters.
        host_name: the host name of the node's commands. Empty for that of the real machine.
        running: the process is up or paused, and has not begun to leave.
        has_started: the agent has answered at least once.
        leaving: the node was asked to leave and has not been killed since.
        paused_until: the monotonic time at which the pause ends.
        answers: the agent has answered since its latest start, so programs may run.
        programs: the node's programs by name, in the order of the plan.
        commands: the other commands that may run on the node, such as those of a workload.
        disks: those that a step may fill, or whose power it may cut.
        power_cuts: how often it has lost power, which kills its commands.
        going_down: held while the node is killed, so that it does not start in the meantime.
    """

    def __init__(
        self, agent: LocalAgent, machine: Machine | None, tags: dict[str, str], disks: Disks
    ) -> None:
        self.agent = agent
        self.machine = machine
        self.datacenter = ""
        self.host_name = ""
        self.running = False
        self.has_started = False
        self.leaving = False
        self.paused_until = 0.0
        self.answers = False
        self.tags = tags
        self.programs: dict[str, NodeProgram] = {}
        self.commands: list[Program] = []
        self.disks = disks
        self.power_cuts = 0
        self.going_down = asyncio.Lock()

    @property
    def name(self) -> str:
        """The node name."""
        return self.agent.name

    @property
    def address(self) -> str:
        """The node's IP address."""
        return self.agent.gossip[0]

    @property
    def data(self) -> Path:
        """The node's data folder."""
        return self.agent.folder / "data"

    @property
    def namespace(self) -> int | None:
        """The descriptor of the node's network namespace, if it has one."""
        return None if self.machine is None else self.machine.namespace

    @property
    def has_pause(self) -> bool:
        """Whether the node or one of its programs is paused."""
        ends = [self.paused_until, *(program.paused_until for program in self.programs.values())]
        return max(ends) > time.monotonic()

    async def pause(self, seconds: float, program: str = "") -> None:
        """Stop the whole node, or only one program. Call `resume` after `seconds`."""
        paused = self.programs[program] if program else self
        paused.paused_until = max(paused.paused_until, time.monotonic() + seconds)
        if not program:
            self.agent.process.pause()
        # In tasks, as in `resume`, so that the end of an earlier pause cannot overtake this one.
        programs = [self.programs[program]] if program else self.programs.values()
        await asyncio.gather(*(one.pause(seconds) for one in programs))

    async def resume(self, *, early: bool = False) -> None:
        """Resume the processes whose pauses are over, or with `early` all of them."""
        programs, now = self.programs.values(), time.monotonic() + 0.001
        if early:
            self.paused_until = 0.0
            for program in programs:
                program.paused_until = 0.0
        if self.paused_until <= now:
            self.agent.process.resume()
            await asyncio.gather(*(one.resume() for one in programs if one.paused_until <= now))
