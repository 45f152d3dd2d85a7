# ruff: noqa: SLF001 - many of the replaced methods are private
"""A planted bug for each promise about data directories, with a story that shows it."""

lazy from collections.abc import Callable
lazy from contextlib import ExitStack

from agent.deploy import last_runs
from gossip.datadir import directory
from gossip.datadir.owner import Change
from gossip.handlers.event_reader import EventReader
from gossip.retained import retained_events
from gossip.retained.aside import Aside
from simulations.selftest.planted import Planted
from simulations.selftest.planted.experiments import CALM
from simulations.selftest.planted.mistakes import nothing, replacing, replacing_globals
from simulations.world.hooks import named
from tests.agent.deployments.moves.steps import (
    Calm,
    ChangeKey,
    Deploy,
    Fire,
    Isolate,
    Move,
    PowerCut,
    Start,
    Step,
    Stop,
    Wipe,
)
from tests.agent.deployments.moves.story import Story, play

__all__ = ["MOVE_BUGS"]


def _bug(name: str, rule: str, plant: Callable[[ExitStack], None], *steps: Step) -> Planted:
    def run(seed: int) -> list[str]:
        return play(Story(steps, has_one_seed=True, seed=seed)).violations

    return Planted(name, rule, plant, CALM, run)


_REBUILD_SEED = (
    Fire("p1", "job", 3),
    Deploy("p1", "v1"),
    PowerCut("p0"),
    Wipe("p0"),
    Isolate(("p0",)),
    Start("p0"),
)

MOVE_BUGS = (
    _bug(
        "a member does not notice its move", "D6",
        replacing_globals(directory, compare=lambda *_: Change()), Deploy("s0", "v1"), Move("s2"),
    ),
    _bug(
        "a restart loses the events that are aside", "D7",
        replacing(named(Aside)._take_line, nothing),
        Deploy("p0", "v1"), ChangeKey("prod"), Calm(), PowerCut("p1"),
    ),
    _bug(
        "receipts overlook an undone deployment", "D8",
        replacing_globals(last_runs, undone_run=nothing), *_REBUILD_SEED, Deploy("p0", "v2", retain=False),
    ),
    _bug(
        "Lamport times decide between two histories", "D9",
        replacing_globals(retained_events, interleaved=lambda _ours, theirs: theirs),
        *_REBUILD_SEED, Deploy("p0", "v2"),
    ),
    _bug(
        "every restart counts as a move", "D10",
        replacing_globals(directory, compare=lambda *_: Change(move="planted")),
        Deploy("p0", "v1"), PowerCut("p0"), PowerCut("p1"),
    ),
    _bug(
        "a handler is not told that its log was set aside", "D11",
        replacing(named(EventReader)._lose, nothing), Stop("p1"), Fire("p0", "job"), ChangeKey("prod"),
    ),
)  # fmt: skip
