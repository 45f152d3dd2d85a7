"""The judge finds each kind of wrong state, and its exceptions excuse nothing else."""

import re
from pathlib import Path

import pytest

from tests.agent.local.between_writes.judge import Judge
from tests.agent.local.between_writes.story import NODE
from tests.agent.local.between_writes.view import SeenCheck, SeenService, View


def view(*instances, **checks):
    return View(dict.fromkeys(instances, SeenService("web", 80)), checks)


def check(owner, status="critical"):
    return SeenCheck(owner, status, notes=0, output="")


def judge_at(state):
    judge = Judge()
    judge.agent_changed(state)
    judge.agent_wrote(state)
    judge.sync_ended()
    return judge


def broken_rules(judge, states, writes):
    for state in states:
        judge.agent_changed(state)
    for catalog in writes:
        judge.agent_wrote(catalog)
    return [fault.rule for fault in judge.faults]


def test_an_instance_that_fails_before_and_after_must_not_pass():
    judge = judge_at(view("blue", old=check("blue")))

    assert broken_rules(judge, [view("blue", new=check("blue"))], [view("blue")]) == ["exposed"]


def test_health_before_a_written_failure_excuses_nothing():
    states = [view("blue", old=check("blue")), view("blue", new=check("blue"))]

    assert broken_rules(judge_at(view("blue")), states, [states[0], view("blue")]) == ["exposed"]


def test_a_healthy_instance_must_stay():
    judge = judge_at(view("blue", "green"))

    assert broken_rules(judge, [], [view("green")]) == ["missing"]


def test_the_catalog_must_end_as_the_agent_does():
    judge = judge_at(view("blue"))
    judge.agent_changed(view("blue", "green"))

    judge.sync_ended()

    assert [fault.rule for fault in judge.faults] == ["different"]


@pytest.mark.parametrize("status", ["warning", "critical"])
def test_a_lost_node_with_a_failing_check_must_not_pass(status):
    judge = judge_at(view("blue", disk=check(NODE, status)))
    judge.others_wrote(view())

    assert broken_rules(judge, [], [view("blue")]) == ["exposed"]


@pytest.mark.parametrize(
    ("states", "rules"),
    [([view("green")], []), ([view("blue", "green"), view("green")], ["none left"])],
)
def test_a_new_id_may_empty_the_list_only_within_one_operation(states, rules):
    assert broken_rules(judge_at(view("blue")), states, [view()]) == rules


@pytest.mark.parametrize(("is_written", "rules"), [(False, []), (True, ["none left"])])
def test_a_switch_may_be_reversed_only_while_blue_has_an_unwritten_change(is_written, rules):
    judge = judge_at(view("blue"))
    changed = view("blue", new=check("blue", "passing"))
    judge.agent_changed(changed)
    if is_written:
        judge.agent_wrote(changed)
    states = [view("blue", "green", **changed.checks), view("blue", "green", new=check("blue"))]

    assert broken_rules(judge, states, [view("blue", new=check("blue"))]) == rules


def test_a_lost_instance_is_no_replacement():
    judge = judge_at(view("blue", "green"))
    judge.others_wrote(view("blue"))

    assert broken_rules(judge, [view("green")], [view()]) == []


def test_the_judge_imports_nothing_of_the_agent():
    for module in ("judge", "exceptions", "view", "story"):
        source = Path(__file__).with_name(f"{module}.py").read_text()

        assert not re.search(r"^\s*(from|import) (agent|gossip)\b", source, re.MULTILINE)
