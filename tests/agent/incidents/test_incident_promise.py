"""What fails the search of incidents at once, what it only counts, and what it draws."""

from dataclasses import replace

import pytest

from tests.agent.incidents.__main__ import main
from tests.agent.incidents.mix import EXTRAS, MIX
from tests.agent.incidents.plan import Fault, Kind, Plan, draw
from tests.agent.incidents.promise import budget
from tests.agent.incidents.record import Episode, Message, Record

NAMES = "m0", "m1", "m2", "m3", "m4"
RACK = Fault(Kind.RACK, ("m3", "m4"), 60)
OPEN = Message(115, "id", "open", "partition", RACK.members, "m0", "", None, None)
END = replace(OPEN, at=165, state="resolved", ending="returned", lasted=55)
RIGHT = [OPEN, END]


def beside(**changes):
    return [OPEN, *(replace(one, id="other", **changes) for one in RIGHT), END]


BROKEN = {
    "a lost alarm": [],
    "only an end": [END],
    "a victim is never named": [replace(one, members=("m3",)) for one in RIGHT],
    "a healthy member is blamed": beside(members=("m1",)),
    "a healthy member is called unreachable": beside(members=("m0",), unreachable=("m1", "m3")),
    "a false flapping": beside(kind="flapping"),
    "an alarm after the end": [*RIGHT, replace(OPEN, at=170), replace(END, at=175)],
    "a false end that is taken back": [OPEN, replace(END, at=130), replace(OPEN, at=135), END],
    "a false ending": [OPEN, replace(END, ending="removed")],
    "a missing end": [OPEN],
    "a repeat that never ends": [OPEN, replace(OPEN, id="other"), END],
}
COUNTED = {
    "an open is repeated": ([OPEN, *RIGHT], 1, 0),
    "an end is repeated": ([*RIGHT, END], 1, 0),
    "two IDs": (beside(), 1, 0),
    "told from the far side too": (beside(members=("m0",), unreachable=("m3",)), 1, 1),
    "a wrong length": ([OPEN, replace(END, lasted=500)], 0, 1),
}


@pytest.fixture
def search(monkeypatch):
    """Run the command with a seed for each list of messages. `None` is a run that raises."""

    def search(*chats):
        def run(plan):
            episode = Episode(RACK, 100, 100, 160, 160, messages=list(chats[plan.seed - 70]))
            return Record(Plan(plan.seed, NAMES, (RACK,)), [episode])

        monkeypatch.setattr("tests.agent.incidents.__main__.run", run)
        return main(["-mix", "-first=70", f"-seeds={len(chats)}"])

    return search


@pytest.mark.parametrize("messages", [*BROKEN.values(), None], ids=[*BROKEN, "an exception"])
def test_one_broken_promise_fails_the_search_which_goes_on(search, capsys, messages):
    assert search(messages, RIGHT) == 1

    out = capsys.readouterr().out
    assert "WRONG  seed 70" in out
    assert "1 of 2 seeds are right" in out


@pytest.mark.parametrize(("messages", "repeats", "details"), COUNTED.values(), ids=COUNTED)
def test_repeats_and_details_fail_it_only_beyond_chance(search, capsys, messages, repeats, details):
    assert search(messages, RIGHT) == 0

    out = capsys.readouterr().out
    assert "COUNT  seed 70" in out
    assert f"2 faults: {repeats} with a repeat, {details} with a wrong detail" in out
    assert search(messages, messages) == 1


def test_the_budget_approaches_one_fault_in_a_hundred():
    assert [budget(faults) for faults in (0, 2, 100, 1000)] == [0, 1, 5, 21]
    assert 200 < budget(20_000) < 250


def test_the_mix_has_every_sort_of_story():
    assert {name for recipe in MIX for name in recipe.extras} == EXTRAS.keys()


@pytest.mark.parametrize("name", ["slow-boots", "five-checks"])
def test_an_extra_leaves_the_faults_of_a_seed_as_they_are(name):
    plan = draw(7, list(Kind), 3)

    drawn = EXTRAS[name](plan).faults

    assert drawn != plan.faults
    assert tuple(replace(one, failures=(), slow_boots=()) for one in drawn) == plan.faults
