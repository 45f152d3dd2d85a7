"""Selecting by tag in a plan: ``tag:`` and the ``where`` of a fire, in both engines of virtual time."""

from math import inf

import pytest

from simulations.cluster.results.cases import judge
from simulations.cluster.results.completions import completions
from simulations.cluster.results.reach import event_reaches, events_text
from simulations.cluster.results.record import Record
from simulations.cluster.virtual import run_virtual
from simulations.cluster.virtual_limits import check_virtual
from simulations.plans.effects import check_effects
from simulations.plans.file import save_plan
from simulations.plans.plan import NoEffectError, Plan, PlanError

pytestmark = pytest.mark.slow

C = {"zone": "c"}
CORE, AGENTS = {"nodes": 4}, {"datacenters": {"node": 4}}
ZONE = ("node-002", "node-003")
both_engines = pytest.mark.parametrize("size", [CORE, AGENTS], ids=["core", "agents"])


def step(at, do, nodes="", **fields):
    return {"at": at, "do": do, **({"nodes": nodes} if nodes else {}), **fields}


def zoned(*steps, size=AGENTS, **keys):
    first = step(0, "tags", "last:2", tags=C)
    return Plan.parse({**size, "seconds": 12, "steps": [first, *steps], **keys})


def failures(plan, record):
    return [case.message for case in judge(plan, record) if case.failed]


def whom(record, number):
    (deed,) = (deed for deed in record.deeds if deed.step == number)
    return deed.whom


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        *(
            ({"steps": [step(1, "kill", selector)]}, "write one tag:NAME=VALUE")
            for selector in ("tag:zone", "tag:=c", "tag:zone=", "tags:a=b", ["tag:a=b", "tag:c=d"])
        ),
        ({"steps": [step(1, "join", "tag:a=b")]}, "join takes names"),
        ({"steps": [step(1, "fire", "all", where={})]}, "where is empty"),
        ({"steps": [step(1, "fire", "all", where={"zone": 1})]}, r"where\.zone 1 is not text"),
        ({"steps": [step(1, "fire", "all", where={"a=b": "c"})]}, "the name and the value"),
        ({"steps": [step(1, "ask", "all", where=C)]}, "where does not apply to ask"),
        ({"chaos": {"nodes": "tag:a=b"}}, "only a step can select by tag"),
        ({"programs": [{"name": "a", "command": ["a"], "nodes": "tag:a=b"}]}, "only a step"),
    ],
)
def test_malformed_selection_is_refused(keys, error):
    with pytest.raises(PlanError, match=error):
        Plan.parse(keys)


@pytest.mark.parametrize(
    ("steps", "error"),
    [
        ([step(1, "kill", "tag:zone=d")], "none has that tag by then"),
        ([step(1, "tags", "all", tags={"a": "b"}), step(2, "kill", "tag:zone=c")], "none has"),
        ([step(1, "fire", "first:1", where=C | {"a": "b"})], "none has zone=c and a=b"),
        ([step(1, "kill", "tag:zone=c"), step(2, "fire", "tag:zone=c")], "no running node"),
        ([step(1, "tags", "all", tags=C), step(2, "partition", "tag:zone=c")], "on one side"),
    ],
)
def test_selection_that_cannot_work_is_refused_before_the_run(steps, error):
    with pytest.raises(NoEffectError, match=error):
        check_effects(zoned(*steps))


def test_tags_that_depend_on_chance_are_left_to_the_run():
    retag = step(1, "tags", "random:3", tags={"zone": "d"})
    check_effects(zoned(retag, step(2, "ask", "tag:zone=c"), step(3, "ask", "tag:zone=d")))


def test_plan_is_written_back(tmp_path):
    plan = zoned(step(1, "fire", "tag:zone=c", where={"a zone": "c"}, retain=True))
    save_plan(plan, tmp_path / "plan.toml")

    assert Plan.load(tmp_path / "plan.toml") == plan


@pytest.mark.parametrize("field", [{"where": C}, {"retain": True}])
def test_core_refuses_what_needs_an_agent(field):
    plan = zoned(step(1, "fire", "first:1", **field), size=CORE)
    for attempt in (check_virtual, lambda plan: run_virtual(plan, 1)):
        with pytest.raises(PlanError, match=r"needs whole agents.*datacenters.*simulate cluster"):
            attempt(plan)


@both_engines
def test_tag_selects_by_the_tags_at_its_step_and_outlasts_a_restart(size):
    plan = zoned(
        step(1, "kill", "tag:zone=c"),
        step(1.5, "expect", "first:1", failed="tag:zone=c", within=28),
        step(30, "restart", "tag:zone=c"),
        step(31, "tags", "node-002", tags={"zone": "d"}),
        step(32, "expect", "tag:zone=c", alive="all", within=10),
        seconds=32,
        size=size,
    )
    record = run_virtual(plan, 1)

    assert failures(plan, record) == []
    assert whom(record, 1) == whom(record, 3) == ZONE
    assert [one.node for one in record.verdicts if one.step == 5] == ["node-003"]


@both_engines
def test_tag_that_selects_nobody_fails_the_run(size):
    steps = step(1, "kill", "tag:zone=d"), step(1, "expect", "tag:zone=d", alive="all")
    plan = zoned(*steps, size=size)

    found = failures(plan, run_virtual(plan, 1))

    assert len(found) == 2
    assert all("selects no node" in message for message in found)


def test_node_that_where_excludes_misses_no_event():
    plan = zoned(step(2, "partition", "tag:zone=c", seconds=8), step(9, "fire", "first:1", where=C))
    record = run_virtual(plan, 1)

    assert failures(plan, record) == []
    ((key, reach),) = event_reaches(record).items()
    assert (tuple(reach.delays), reach.missed) == (ZONE, [])
    assert sorted(record.events[key].arrived) == list(ZONE)
    assert record.length < 60


def test_node_that_loses_the_tag_before_the_event_arrives_misses_nothing():
    plan = zoned(
        step(2, "partition", "node-003", seconds=4),
        step(3, "fire", "first:1", where=C),
        step(4, "tags", "node-003", tags={"zone": "d"}),
    )
    record = run_virtual(plan, 1)

    assert failures(plan, record) == []
    assert [list(event.arrived) for event in record.events.values()] == [["node-002"]]


@pytest.mark.parametrize("returns", [False, True])
def test_event_for_nodes_that_are_all_down_is_timed_until_they_have_it(returns):
    steps = [step(2, "kill", "tag:zone=c"), step(3, "fire", "first:1", where=C, retain=True)]
    if returns:
        steps.append(step(5, "restart", "tag:zone=c", with_memory=True))
    record = run_virtual(zoned(*steps), 1)

    text = events_text(list(event_reaches(record).values()))
    warnings = [
        line for line in record.warnings if "node-002, node-003" in line.replace(" and", ",")
    ]
    if returns:
        assert text.startswith("reached all 2 nodes")
        assert 2 <= completions(record)[2] < inf
        assert warnings == []
    else:
        assert text.startswith("reached 0 of 2 nodes")
        assert completions(record)[2] == inf
        assert len(warnings) == 1


def test_node_that_where_selects_can_miss_the_event():
    """The sender never hears of the tag of node-001, so it leaves that node out."""
    plan = zoned(
        step(2, "partition", "node-001", seconds=4),
        step(3, "tags", "node-001", tags=C),
        step(4, "fire", "first:1", where=C),
    )

    (message,) = failures(plan, run_virtual(plan, 1))

    assert "never reached node-001" in message


@pytest.mark.parametrize("retain", [False, True])
def test_where_that_selects_nobody_in_the_senders_datacenter_fails(retain):
    fire = step(2, "fire", "east-000", where=C, retain=retain)
    plan = zoned(fire, size={"datacenters": {"east": 1, "west": 2}}, seconds=3)

    (message,) = failures(plan, run_virtual(plan, 1))

    assert "where selects no node in east" in message


@pytest.mark.parametrize("sender", ["east-000", "west-000"])
def test_event_that_is_sent_in_parts_counts_as_one(sender, monkeypatch):
    parts = []
    merge = Record.merge_parts
    monkeypatch.setattr("agent.delivery.selection.filter_room", lambda *_, **__: 14)
    monkeypatch.setattr(Record, "merge_parts", lambda *a: (parts.extend(a[2]), merge(*a)))
    fire = step(2, "fire", sender, where=C, datacenter="west")
    plan = zoned(fire, size={"datacenters": {"east": 1, "west": 3}}, seconds=3)
    record = run_virtual(plan, 1)

    assert parts
    assert failures(plan, record) == []
    assert [sorted(event.arrived) for event in record.events.values()] == [["west-001", "west-002"]]
