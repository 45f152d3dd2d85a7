"""What was fired, what the handlers of real agents ran, and what the receipts said."""

from dataclasses import replace

import pytest

from tests.agent.restarts.handlers import disturb_handlers
from tests.agent.restarts.history import (
    FAULTS,
    HANDLERS,
    Answer,
    Fault,
    Fired,
    History,
    Run,
    judge,
)

pytestmark = pytest.mark.slow


async def test_handlers_and_receipts_agree_with_the_events_under_each_kind_of_fault(tmp_path):
    _, wrong = await disturb_handlers(len(FAULTS), tmp_path, seed=1)

    assert wrong == []


@pytest.fixture
def history():
    """A correct history of one member. Each event is named after the fault that meets it.

    The event ``bad`` fails. Event number N is fired at tick 100 * N.
    """
    history = History(("a",))
    for number, name in enumerate([*FAULTS, "bad", "last"], 1):
        at = 100 * number
        history.fired[name] = Fired("a-1", at)
        is_away = name in {"missing", "outage"}
        for handler in HANDLERS:
            start = at + (40 if is_away and handler in FAULTS[name] else 10)
            history.runs.append(Run("a", handler, [name], start, end=start + 10, status=0))
        if name in FAULTS:
            history.faults.append(Fault(name, "a", at + (5 if is_away else 15), at + 30))
        receipts = {"Complete": True, "Members": {"a": {"State": "handled", "Exit": 0}}}
        history.answers.append(Answer(name, "a", at, at + 60, receipts))
    vars(run(history, "bad")).update(status=3, stderr="no disk")
    say(history, "bad", State="failed", Exit=3, Stderr="no disk\n")
    return history


def run(history, name):
    return next(run for run in history.runs_of("a", "serf") if name in run.events)


def answer(history, name):
    return next(answer for answer in history.answers if answer.event == name)


def say(history, name, *, complete=False, **receipt):
    answer(history, name).receipts = {
        "Complete": complete,
        "Members": {"a": {"Exit": None} | receipt},
    }


def lose(history, name, *, counted):
    history.runs.remove(run(history, name))
    history.runs_of("a", "serf")[list(history.fired).index(name)].missed = counted
    say(history, name, State="failed")


def cut_off(history, name):
    run(history, name).status = None
    say(history, name, State="failed")


def swap(history, one, other):
    first, second = history.fired[one], history.fired[other]
    first.at, second.at = second.at, first.at


def rules(history):
    return {line.partition(":")[0] for line in judge(history)}


def test_a_correct_history_passes(history):
    assert judge(history) == []


def test_a_kill_excuses_a_counted_loss(history):
    lose(history, "kill", counted=1)
    assert judge(history) == []


def test_a_kill_excuses_an_unfinished_run(history):
    cut_off(history, "kill")
    assert judge(history) == []


def test_two_processes_of_a_sender_have_no_order(history):
    history.fired["last"] = Fired("a-2", 1)
    assert judge(history) == []


@pytest.mark.parametrize(
    ("damage", "broken"),
    [
        (lambda h: h.runs.append(replace(run(h, "edit"), start=900, end=910)), {"twice"}),
        (lambda h: run(h, "last").events.append("last"), {"twice"}),
        (lambda h: run(h, "last").events.append("other"), {"invented"}),
        (lambda h: swap(h, "bad", "last"), {"order"}),
        (lambda h: lose(h, "kill", counted=0), {"uncounted"}),
        (lambda h: lose(h, "stop", counted=1), {"lost"}),
        (lambda h: lose(h, "edit", counted=0), {"lost", "uncounted"}),
        (lambda h: setattr(run(h, "last"), "missed", 1), {"lost"}),
        (lambda h: cut_off(h, "stop"), {"cut off"}),
        (lambda h: setattr(run(h, "last"), "status", 3), {"handled", "complete"}),
        (lambda h: setattr(run(h, "last"), "end", 999), {"handled", "complete"}),
        (lambda h: say(h, "last", State="received"), {"handled"}),
        (lambda h: say(h, "last", State="failed", Exit=3), {"failed"}),
        (lambda h: say(h, "last", State="failed", Exit=0), {"failed"}),
        (lambda h: say(h, "bad", State="failed", Exit=4, Stderr="no disk"), {"failed"}),
        (lambda h: say(h, "bad", State="failed", Exit=3), {"stderr"}),
        (lambda h: say(h, "bad", State="failed", Exit=3, Stderr="other"), {"stderr"}),
        (lambda h: say(h, "last", State="running", complete=True), {"complete"}),
        (lambda h: answer(h, "last").receipts["Members"].clear(), {"complete"}),
        (lambda h: say(h, "bad", State="failed"), {"evidence"}),
        (lambda h: [one.receipts.update(Complete=False) for one in h.answers], {"evidence"}),
    ],
)
def test_a_broken_history_is_caught(history, damage, broken):
    damage(history)
    assert rules(history) == broken


def test_a_later_kill_does_not_excuse_a_loss(history):
    lose(history, "stop", counted=0)
    history.faults.append(Fault("kill", "a", 770, 780))
    run(history, "last").missed = 1
    assert rules(history) == {"lost"}


@pytest.mark.parametrize("kind", FAULTS)
@pytest.mark.parametrize("idle", [True, False], ids=["met nothing", "never happened"])
def test_each_kind_of_fault_must_meet_an_event(history, kind, idle):
    history.faults = [fault for fault in history.faults if fault.kind != kind]
    history.faults += [Fault(kind, "a", 900, 910)] * idle
    assert judge(history) == [f"evidence: no fault of the kind {kind} met an event"]


def test_an_empty_history_fails():
    assert "evidence: no handler ran an event" in judge(History(("a",)))
