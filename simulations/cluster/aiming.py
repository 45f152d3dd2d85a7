"""Find the nodes of a step with ``nodes_from``, whose command prints their names or addresses.

Paused nodes are tried last, and with ``program`` only that program's nodes are tried. The plan ends
as much later as the command took. Other steps keep their times, with a warning if a later one
begins first. No answer, or an unknown node in one, fails the plan even with ``allow_no_effect``.
"""

import random
from dataclasses import replace

from simulations.cluster.node_commands import TRY_WITHIN
from simulations.reports.text import shortened
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.node_commands import NodeCommands
lazy from simulations.cluster.pool import Pool
lazy from simulations.plans.plan import Step

__all__ = ["AimError", "Aiming"]

MAX_SHOWN = 3
"""How many nodes' failures one error lists."""


class AimError(Exception):
    """The command of ``nodes_from`` named no node, or one that the step cannot use."""


class Aiming:
    """Turns steps with ``nodes_from`` into ordinary ones."""

    def __init__(self, pool: Pool, commands: NodeCommands, seed: int) -> None:
        self._pool = pool
        self._commands = commands
        self._rng = random.Random(f"aiming {seed}")

    async def aim(self, step: Step) -> Step:
        """Return the step with names in `nodes`, from the first node that answers. Raises AimError."""
        selector = step.run_on or "all"
        hosts = self._pool.select(selector, self._rng, "" if step.run_on else step.program)
        failures = []
        # A question to a paused program would hang, and delay the step.
        for host in sorted(hosts, key=lambda host: host.has_pause):
            async with self._commands.on(
                host, step.nodes_from, step.program, split=True
            ) as command:
                succeeded = await command.succeeds(TRY_WITHIN)
                words = command.process.stdout.replace(",", " ").split()
            if succeeded and words:
                names = dict.fromkeys(self._name(word, step, host) for word in dict.fromkeys(words))
                return replace(step, nodes=",".join(names), nodes_from=(), run_on="")
            failure = f"{command.why or 'no output'} on {host.name}"
            if lines := command.output.strip().splitlines():
                failure += f" ({shortened(lines[-1], 200)})"
            failures.append(failure)
        details = "; ".join(failures[:MAX_SHOWN]) or f"{selector!r} selects none to run it on"
        raise AimError(f"nodes_from printed no node: {details}")

    def _name(self, word: str, step: Step, asked: Host) -> str:
        """Return the node of a name or an address, which may have a port or be part of a URL."""
        place, _, port = word.rpartition("://")[2].partition("/")[0].partition(":")
        found = [host for host in self._pool.hosts.values() if place in {host.name, host.address}]
        printed = f"{shortened(word, 100)!r} on {asked.name}"
        if not found:
            raise AimError(f"nodes_from printed an unknown node: {printed}")
        if len(found) > 1:
            found = [h for h in found if any(str(p.port) == port for p in h.programs.values())]
        if len(found) != 1:
            raise AimError(
                f"nodes_from printed the address that all nodes share: {printed}; "
                'add the PORT of a program, or set network = "isolated"'
            )
        if step.program and step.program not in found[0].programs:
            raise AimError(f"nodes_from printed a node without {step.program}: {printed}")
        return found[0].name
