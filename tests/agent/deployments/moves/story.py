"""A story is two pools and a list of steps. This module plays one."""

import asyncio
from dataclasses import dataclass
from unittest.mock import patch
lazy from collections.abc import Sequence

from tests.agent.deployments.history import NEWS_TIME
from tests.agent.deployments.moves.site import Site
from tests.agent.deployments.moves.truth import Pool
from tests.agent.deployments.story import new_fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import Record
lazy from tests.agent.deployments.moves.steps import Step

__all__ = ["BORDERS", "HOSTS", "Story", "play"]

HOSTS = {"prod": ("p0", "p1"), "staging": ("s0", "s1", "s2")}
"""The machines with which each pool begins."""
BORDERS = {
    "key": (("dc1", b"p" * 32), ("dc1", b"s" * 32)),
    "datacenter": (("dc1", b"p" * 32), ("dc2", b"p" * 32)),
    "both": (("dc1", b"p" * 32), ("dc2", b"s" * 32)),
    "keyless": (("dc1", b""), ("dc2", b"")),
}
"""What keeps the pools apart: the datacenter and the key of each."""


@dataclass(frozen=True)
class Story:
    """Steps, and the pools that they begin with. A calm follows the last one.

    Attributes:
        border: one of `BORDERS`.
        has_one_seed: all join the oldest machine of their pool, which itself has no seed.
        seed: decides IDs, keys and latencies.
    """

    steps: "Sequence[Step]"
    border: str = "key"
    has_one_seed: bool = False
    seed: int = 1

    def __str__(self) -> str:
        steps = "".join(f"    {step},\n" for step in self.steps)
        settings = f"border={self.border!r}, has_one_seed={self.has_one_seed}, seed={self.seed}"
        return f"Story([\n{steps}], {settings})"


def play(story: Story) -> Site:
    """Play a story on a loop of its own, up to the first step at which a rule is broken."""
    record = Record(Plan(story.seed, (), ()))
    pools = [Pool(name, *one) for name, one in zip(HOSTS, BORDERS[story.border], strict=True)]
    with new_fleet(record) as fleet:
        site = Site(fleet, pools, has_one_seed=story.has_one_seed)
        with (
            patch("agent.watches.script.run_program", site.handle),
            asyncio.Runner(loop_factory=lambda: fleet.loop) as runner,
        ):
            runner.run(_play(site, story))
    site.violations += (f"D10 an agent logs {error}" for error in record.errors)
    return site


async def _play(site: Site, story: Story) -> None:
    await site.fleet.listen()
    try:
        for pool, names in HOSTS.items():
            for host in [site.add(name, site.pools[pool]) for name in names]:
                await site.start(host)
                await asyncio.sleep(0.1)
        await asyncio.sleep(NEWS_TIME)
        for host in site.hosts.values():
            host.disk.has_joined = True
        site.is_calm = True
        for step in story.steps:
            if step.is_possible(site):
                site.fleet.note(str(step))
                site.covered[type(step).__name__] += 1
                await step.take(site)
            if site.violations:
                return
        await site.calm()
        if not site.violations:
            await site.judge_debts()
    finally:
        await site.commands.kill()
        await site.fleet.close()
