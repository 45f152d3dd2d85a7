# ruff: noqa: SLF001 - many of the replaced methods are private
"""A planted bug for each rule about deployments, with a story that shows it."""

from typing import Any
lazy from collections.abc import Callable
lazy from contextlib import ExitStack

from agent.commands.rollout import batches, machine, turn
from agent.commands.rollout.batches import Batches
from agent.commands.rollout.remote import Remote
from agent.commands.rollout.turn import Turn
from agent.delivery.retries import Retries
from agent.deploy import last_runs
from agent.deploy.verdict import Verdict, judge
from agent.monitoring.incidents.retained import RetainedHistory
from agent.monitoring.notifications.notifier import Notifier
from gossip.handlers.cursors import UNKNOWN
from gossip.handlers.event_reader import EventReader
from gossip.handlers.journal import RunJournal
from gossip.handlers.record import RunRecord
from gossip.handlers.run_table import RunTable
from gossip.handlers.runner import HandlerOptions
from gossip.retained import retained_events
from gossip.retained.retained_events import RetainedEvents
from gossip.retained.table import Table
from simulations.selftest.planted import Planted
from simulations.selftest.planted.experiments import CALM
from simulations.selftest.planted.mistakes import nothing, replacing, replacing_globals
from simulations.world.hooks import named
from tests.agent.deployments import software
from tests.agent.deployments.machines import FailOnce, Incident, Join, Kill, Stop, Wait
from tests.agent.deployments.people import (
    AwaitCommands,
    AwaitRun,
    CheckUnits,
    Deploy,
    Forget,
    Repeat,
    Resume,
    Retag,
    Rotate,
)
from tests.agent.deployments.story import Step, Story, play
from tests.agent.deployments.units import Unit, unit_of

__all__ = ["BUGS"]


def _bug(name: str, rule: str, plant: Callable[[ExitStack], None], *steps: Step) -> Planted:
    def run(seed: int) -> list[str]:
        return play(Story(steps, is_encrypted=Rotate() in steps, seed=seed)).violations

    return Planted(name, rule, plant, CALM, run)


def _first_unit(self: software.Software, name: str) -> Unit:
    """Return the unit of a machine's first version, as if no handler had restarted it since."""
    runs = (run for run in self._history.runs if run.machine.name == name and run.has_succeeded)
    now = self._fleet.now
    return next((unit_of(run.version, now - run.ended_at) for run in runs), unit_of("", now))


def _with_lax_retries(*arguments: Any) -> Batches:
    *others, retry_limit = arguments
    others.append(None if retry_limit is None else retry_limit + 1)
    return Batches(*others)


async def _allow(*_: object) -> None:
    """Refuse nothing."""


_RETAIN = Deploy("v1", to="web", retain=True), AwaitCommands(), Wait(6)

BUGS = (
    _bug(
        "receipts are always complete", "D1",
        replacing(named(last_runs.LastRuns).reason, ""), Deploy("v1-broken"),
    ),
    _bug(
        "receipts are never complete", "D1",
        replacing(named(last_runs.LastRuns).reason, "planted"), Deploy("v1"),
    ),
    _bug(
        "a rollout ignores its selector", "D2",
        replacing(named(Remote)._selectors, lambda _: {}), Deploy("v1", to="m1", batch=1),
    ),
    _bug(
        "failures do not stop a rollout", "D3",
        replacing(named(Batches)._stop_if_too_many, nothing), Deploy("v1-broken", batch=1),
    ),
    _bug(
        "receipts call every member right", "D4",
        replacing_globals(last_runs, judge=lambda *_: Verdict("handled", is_right=True)),
        *_RETAIN, Join("m3", handler="none"),
    ),
    _bug(
        "no notification is queued", "D5",
        replacing(named(Notifier)._add, nothing), Deploy("v1", batch=1), Incident("m1", "kill", 46),
    ),
    _bug(
        "a handler is not told what it missed during a rotation", "D11",
        replacing(named(EventReader)._lose, nothing),
        Stop("m1"), Wait(6), Deploy("v1"), AwaitCommands(), Rotate(),
    ),
    _bug(
        "a rollout finishes in spite of a failure", "D12",
        replacing_globals(batches, BAD=frozenset()), FailOnce("m1"), Deploy("v1", retain=True, batch=1),
    ),
    _bug(
        "a rollout leaves no event for away members", "D13",
        replacing(named(Batches)._address_away, lambda _: iter(())),
        Wait(15), Stop("m1"), Wait(6), Deploy("v1", batch=1), AwaitCommands(),
    ),
    _bug(
        "a member need not return after its turn", "D14",
        replacing_globals(turn, judge=lambda seen, want: judge(seen, want._replace(must_return=False))),
        Deploy("v1", batch=1, healthy=3), AwaitRun("m1"), Stop("m1"), AwaitCommands(),
    ),
    _bug(
        "earlier batches stay passed", "D15",
        replacing(named(Turn).see_again, nothing), Deploy("v1-later", batch=1, healthy=3),
    ),
    _bug(
        "a unit check only asks whether it is active", "D15",
        replacing_globals(software, is_critical=lambda unit: not unit.is_active),
        CheckUnits(), Deploy("v1-crashes", batch=3, healthy=3),
    ),
    _bug(
        "a unit check holds old crashes against a good version", "D1",
        replacing(named(software.Software)._unit, _first_unit),
        CheckUnits(), Deploy("v1-crashes", batch=1, healthy=3), AwaitCommands(), Wait(6),
        Deploy("v2", batch=1, healthy=3),
    ),
    _bug(
        "each repeat allows one more failure", "D18",
        replacing_globals(machine, resumed=lambda _, old, __: old._replace(max_failures=1)),
        Kill("m1"), Wait(40), Deploy("v1", batch=1), AwaitCommands(), Repeat("v1"), AwaitCommands(),
    ),
    _bug(
        "a handler that fails again does not stop a retry", "D19",
        replacing_globals(machine, Batches=_with_lax_retries),
        Deploy("v1-broken", batch=1), AwaitCommands(), Resume(), AwaitCommands(), Wait(6),
        Repeat("v1-broken", retries_failed=True),
    ),
    _bug(
        "an old ID is confirmed after a newer version", "D20",
        replacing(named(Retries).check_still_latest, _allow),
        Deploy("v1"), AwaitCommands(), Deploy("v2"), AwaitCommands(), Repeat("v1"),
    ),
    _bug(
        "a rollback is not retained", "D20",
        replacing(named(RetainedHistory).payloads, lambda *_: set()),
        *_RETAIN, Deploy("v2", to="web", retain=True), AwaitCommands(), Deploy("v1", to="web"),
    ),
    _bug(
        "handlers are not told of retained events", "E9",
        replacing(named(RetainedEvents).recheck, nothing),
        Retag("m1", "api"), Wait(6), *_RETAIN, Retag("m1", "web"),
    ),
    _bug(
        "a restart forgets which retained event has run", "E10",
        replacing(named(RunJournal).record_for, lambda *_: RunRecord(RunTable(), "", UNKNOWN)),
        *_RETAIN, Stop("m1"),
    ),
    _bug(
        "stored retained events are not loaded", "E11",
        replacing(named(RetainedEvents)._take_line, nothing), *_RETAIN, Kill("m0"), Kill("m1"), Kill("m2"),
    ),
    _bug(
        "tombstones of retained events are not passed on", "E12",
        replacing(named(Table).missing_from, lambda self, _known: tuple(self.events())),
        *_RETAIN, Stop("m1"), Forget("m0", "web"),
    ),
    _bug(
        "a retained event selects every member", "E13",
        replacing_globals(retained_events, selects=lambda *_: True), *_RETAIN, Join("m3", app="api"),
    ),
    _bug(
        "plain handlers get retained events", "E13",
        replacing(named(HandlerOptions).latest, property(lambda options: options.names)),
        *_RETAIN, Join("m3", handler="user"),
    ),
)  # fmt: skip
