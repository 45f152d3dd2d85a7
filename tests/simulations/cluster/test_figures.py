"""Figures count every node that ran at the time, and each step says whom it reached."""

import json
import random
from math import inf
from statistics import median

import pytest

from gossip.events import MemberStatus, UserEvent
from simulations.cluster import virtual
from simulations.cluster.experiment import run_processes
from simulations.cluster.results.cases import pool_case
from simulations.cluster.results.comparison import Comparison
from simulations.cluster.results.figures import figures
from simulations.cluster.results.live import record_lines
from simulations.cluster.results.record import Record
from simulations.cluster.results.report import (
    MEANINGS,
    compared,
    figure_table,
    record_document,
    step_table,
)
from simulations.cluster.results.story import lanes
from simulations.cluster.virtual import _RecordedWorld, run_virtual
from simulations.local.agent import FAILED
from simulations.plans.plan import Plan
from simulations.reports.page import html

pytestmark = pytest.mark.slow

A, B, C = "node-000", "node-001", "node-002"
CUT_OFF = {"at": 1, "do": "partition", "nodes": C, "seconds": 9}
FIRE = {"at": 2, "do": "fire", "nodes": A, "name": "deploy"}


def simulated(*steps, nodes=3, seconds=24):
    plan = Plan.parse({"nodes": nodes, "seconds": seconds, "steps": list(steps)})
    return plan, run_virtual(plan, 1)


def followed(record, plan):
    return {what: result for _, what, _, result in step_table(record, plan)[1]}


def shown(record, figure):
    return dict(figure_table(record)[1])[MEANINGS[figure]]


def made_up(*nodes):
    record = Record("processes")
    record.begin(nodes)
    record.length = 40.0
    return record


def test_a_later_restart_does_not_hide_a_slow_delivery():
    _, record = simulated(CUT_OFF, FIRE, {"at": 21, "do": "restart", "nodes": C})

    assert figures([record])["event at all, worst s"] > 8


def test_a_node_that_never_got_an_event_is_named_everywhere():
    plan, record = simulated(CUT_OFF, FIRE, {"at": 6, "do": "kill", "nodes": C})

    document = record_document(plan, record, "again")
    for text in ("\n".join(record_lines(record, plan)), html(document.lines, {})):
        assert "reached 2 of 3 nodes in " in text
        assert f": {A}, {B}; not {C}" in text
        assert "never for 1 of 1 event" in text
        assert "1 missing delivery does not fail the run" in text
    assert document.data["events"][0]["missed"] == [C]
    assert document.data["figures"]["event at all, worst s"] == pytest.approx(4)
    assert document.data["figures"]["deliveries missing"] == 1
    assert not pool_case(plan, record).failed
    ticks = {lane.name: list(lane.ticks) for lane in lanes(record, "").lanes}
    assert ticks == {A: ["event fired"], B: ["event arrived"], C: ["event missed"]}


def test_an_event_that_died_with_its_sender_is_missing_and_passes():
    plan, record = simulated(CUT_OFF, FIRE | {"nodes": C}, {"at": 3, "do": "kill", "nodes": C})

    assert followed(record, plan)["fire deploy"] == f"reached 1 of 3 nodes: {C}; not {A}, {B}"
    assert figures([record])["deliveries missing"] == 2
    assert not pool_case(plan, record).failed


def killed_and_noticed(**delays):
    record = made_up("a", "b", "c")
    record.ended("c", 10.0, "kill")
    for by, delay in delays.items():
        record.saw(by, "c", FAILED, 10.0 + delay)
    return record


def test_a_later_stop_does_not_hide_a_slow_detection():
    record = killed_and_noticed(a=4, b=9)
    record.ended("b", 30.0, "leave")

    assert shown(record, "kill noticed by all, s") == "9 s"


def test_a_kill_that_one_node_never_noticed_has_only_a_lower_bound():
    record = killed_and_noticed(a=4)

    assert shown(record, "kill noticed by all, s") == "at least 30 s; never for 1 of 1 kill"
    assert shown(record, "kill noticed by a node, worst s") == "4 s"


def test_a_witness_that_dies_soon_leaves_the_figure_a_number():
    record = killed_and_noticed(a=4)
    record.ended("b", 11.0, "leave")

    found = figures([record])
    assert (found["kill noticed by all, s"], found["detections missing"]) == (4, 1)


def test_a_node_that_already_showed_a_member_as_failed_has_nothing_to_notice():
    assert shown(killed_and_noticed(a=4, b=-2), "kill noticed by all, s") == "4 s"


def test_the_victims_of_one_step_need_not_notice_each_other():
    record = killed_and_noticed(a=4)
    record.ended("b", 10.00001, "kill")
    record.saw("a", "b", FAILED, 14.00001)
    record.did(9.9999, 9.9999, "kill", ["c", "b"])

    assert shown(record, "kill noticed by all, s") == "4 s"


def test_a_comparison_shows_all_nodes_and_judges_those_that_ran_to_the_end():
    real, other = killed_and_noticed(a=4, b=9), killed_and_noticed(a=4)
    for record in (real, other):
        record.ended("b", 30.0, "leave")
    comparison = Comparison(Plan(), real, [other])

    assert comparison.far() == []
    row = (MEANINGS["kill noticed by all, s"], "9 s", "at least 20 s; never for 1 of 1 kill", "")
    assert row in compared(comparison)[1]


def test_many_events_in_a_large_pool_make_a_short_row_with_their_length():
    names = [f"node-{number:03}" for number in range(60)]
    plan = Plan.parse({"nodes": 60, "steps": [FIRE | {"count": 50}]})
    record = made_up(*names)
    record.did(2, 2, "fire", [A], 0)
    for number in range(50):
        record.fired(str(number), "deploy", A, 2 + number / 2, 0)
        for name in names[: 60 if number else 50]:
            record.arrived(str(number), name, 2.25 + number / 2)

    [(when, what, _, result)] = step_table(record, plan)[1]
    story = lanes(record, "")

    assert (when, what) == ("2.0 to 26.5", "fire deploy, 50 times")
    assert result == (
        "reached 50 of 60 nodes in 250 ms; "
        "not node-050, node-051, node-052, node-053 and 6 more (1 of 50 events)"
    )
    assert shown(record, "event at all, s") == "at least 250 ms; never for 1 of 50 events"
    assert story.plan[0].until == 26.5
    assert [lane.name for lane in story.lanes] == [*names[50:], "50 other members"]
    assert not record.recovered_between(0, 40), "a fire is no fault"


def test_a_fire_that_did_not_finish_says_whom_it_reached():
    plan = Plan.parse({"nodes": 2, "steps": [FIRE | {"count": 9}]})
    record = made_up(A, B)
    record.fired("1", "deploy", A, 2, 0)
    record.arrived("1", A, 2)

    assert followed(record, plan) == {
        "fire deploy, 9 times": f"reached 1 of 2 nodes: {A}; not {B}; DID NOT FINISH"
    }


def test_the_steps_show_their_rate_time_and_kind():
    steps = [
        {"at": 1, "do": "loss", "rate": 0.3},
        {"at": 2, "do": "delay", "delay": "200ms", "jitter": "50ms"},
        {"at": 3, "do": "kill", "nodes": B, "machine": True},
        {"at": 4, "do": "kill", "nodes": C, "power": True},
    ]
    record = made_up(A, B, C)
    for number, step in enumerate(steps):
        record.did(step["at"], step["at"], step["do"], [], number)

    assert list(followed(record, Plan.parse({"steps": steps}))) == [
        "loss 30 %", "delay 200 ms, jitter 50 ms", "kill (machine)", "kill (power)",
    ]  # fmt: skip


@pytest.mark.parametrize("on_processes", [False, True])
def test_a_payload_is_expected_and_a_query_names_the_silent_node(on_processes):
    expect = {"at": 0, "do": "expect", "nodes": B, "event": "deploy"}
    steps = [
        {"at": 0, "do": "pause", "nodes": C, "seconds": 8},
        FIRE | {"at": 0, "payload": "vé1"},
        expect | {"payload": "vé1", "within": 30},
        expect | {"within": 30},
        expect | {"payload": "vé2", "within": 2},
        {"at": 0.5, "do": "ask", "nodes": A, "name": "uptime"},
    ]
    plan = Plan.parse({"nodes": 3, "seconds": 5, "steps": steps})

    record = run_processes(plan, lambda _: None) if on_processes else run_virtual(plan, 1)

    assert [verdict.why for verdict in record.verdicts] == [
        "", "", "lacks the event deploy with payload 'vé2'",
    ]  # fmt: skip
    results = followed(record, plan)
    assert results["ask uptime"] == f"acknowledged by 2 of 3 nodes: {A}, {B}; not {C}"
    assert results["fire deploy"].startswith("reached all 3 nodes in ")


# An independent count, from what each simulated process itself was told


def random_plan(seed):
    rng = random.Random(seed)
    actions = [
        *[lambda: {"do": "fire", "count": rng.choice((1, 1, 3))}] * 4,
        lambda: {"do": "partition", "seconds": rng.uniform(1, 15)},
        lambda: {"do": "pause", "seconds": rng.uniform(1, 8)},
        lambda: {"do": "loss", "rate": 0.5, "seconds": rng.uniform(1, 8)},
        lambda: {"do": "kill", "nodes": f"random:{rng.choice((1, 1, 2))}"},
        lambda: {"do": "leave"},
        lambda: {"do": "restart", "with_memory": rng.random() < 0.5},
        lambda: {"do": "restart", "nodes": "dead:1", "with_memory": rng.random() < 0.5},
    ]
    times = sorted(rng.uniform(1, 40) for _ in range(14))
    steps = [{"at": at, "nodes": "random:1", **rng.choice(actions)()} for at in times]
    fields = {"nodes": rng.randint(3, 8), "seconds": 45, "allow_no_effect": True}
    return Plan.parse(fields | {"steps": steps})


class Counting(_RecordedWorld):
    """Follows the hosts themselves, and never looks at the record."""

    def begin(self, plan):
        super().begin(plan)
        self.fires, self.kills, self.arrivals, self.leaving = [], [], {}, set()
        self.stops, self.restarts = [], []

    def end(self):
        if self.is_recording:
            self.ended_at = self.now
        super().end()

    def waited(self, name, since):
        return (
            min([self.ended_at, *(at for at, who in self.stops if who == name and at >= since)])
            - since
        )

    def up(self):
        return [host for host in self.running() if host not in self.leaving]

    def leave(self, host):
        self.leaving.add(host)
        self.stops.append((self.now, host.name))
        super().leave(host)

    def fire(self, host, *arguments):
        nodes = [one.name for one in self.up()]
        ltime = super().fire(host, *arguments)
        own = next(one for one in reversed(host.told(UserEvent)) if one.ltime == ltime)
        self.fires.append((json.loads(own.payload)["ID"], self.now, host.name, nodes))
        return ltime

    def restart(self, host, **options):
        self.leaving.add(host)  # its end is no kill
        self.stops.append((self.now, host.name))
        self.restarts.append((self.now, host.name))
        return super().restart(host, **options)

    def kill(self, host, **options):
        if self.is_recording and host in self.up():
            self.stops.append((self.now, host.name))
            others = [one for one in self.up() if one is not host]
            knew = {one.name for one in others if shows_failed(one, host.name)}
            kill = {"host": host, "at": self.now, "knew": knew, "noticed": {}}
            self.kills.append(kill | {"nodes": {one.name for one in others}, "failed": set(knew)})
            for other in self.kills:
                if other["at"] == self.now:
                    other["nodes"].discard(host.name)
        super().kill(host, **options)

    def _told(self, host, events):
        super()._told(host, events)
        if not self.is_recording:
            return
        for event in events:
            if isinstance(event, UserEvent):
                self.arrivals.setdefault((json.loads(event.payload)["ID"], host.name), self.now)
        for kill in self.kills:
            victim = kill["host"]
            if not shows_failed(host, victim.name):
                kill["failed"].discard(host.name)
            elif self.hosts[victim.name] is victim and host.name not in kill["failed"]:
                kill["noticed"].setdefault(host.name, self.now - kill["at"])


def shows_failed(host, name):
    return host.statuses().get(name) is MemberStatus.FAILED


def counted(world):
    """Return the figures, with infinity for a node that was never reached."""
    events = [
        [world.arrivals.get((key, name), inf) - at for name in nodes if name != by]
        for key, at, by, nodes in world.fires
    ]
    kills = [
        [
            kill["noticed"].get(name, inf)
            for name in kill["nodes"]
            if name in kill["noticed"] or name not in kill["knew"]
        ]
        for kill in world.kills
    ]

    def of(summary, times):
        return summary(times) if times else None

    def until_all_had(key, at, by, nodes):
        return max(
            world.arrivals[key, name] - at
            if (key, name) in world.arrivals
            else world.waited(name, at)
            for name in nodes
            if name != by
        )

    def until_all_noticed(kill):
        at, victim = kill["at"], kill["host"].name
        down = min([inf, *(t - at for t, name in world.restarts if name == victim and t >= at)])
        return max(
            kill["noticed"].get(name, min(world.waited(name, at), down))
            for name in kill["nodes"]
            if name in kill["noticed"] or name not in kill["knew"]
        )

    at_all = [
        until_all_had(*fire) for fire, times in zip(world.fires, events, strict=True) if times
    ]
    by_all = [
        until_all_noticed(kill)
        for kill, times in zip(world.kills, kills, strict=True)
        if min(times, default=inf) < inf
    ]
    deliveries = [time for times in events for time in times if time < inf]
    detections = [time for times in kills for time in times if time < inf]
    first = [min(times) for times in kills if min(times, default=inf) < inf]
    return {
        "events": len(events),
        "deliveries missing": sum(times.count(inf) for times in events),
        "event at a node, s": of(median, deliveries),
        "event at a node, worst s": of(max, deliveries),
        "event at all, s": of(median, at_all),
        "event at all, worst s": of(max, at_all),
        "kills noticed": len(first),
        "kill noticed first, s": of(median, first),
        "kill noticed by a node, s": of(median, detections),
        "kill noticed by a node, worst s": of(max, detections),
        "kill noticed by all, s": of(median, by_all),
        "detections missing": sum(times.count(inf) for times in kills),
    }


@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(6))
def test_the_figures_equal_a_count_from_the_nodes(seed, monkeypatch):
    worlds = []

    def build(*arguments, **options):
        worlds.append(Counting(*arguments, **options))
        return worlds[-1]

    monkeypatch.setattr(virtual, "_RecordedWorld", build)

    found = figures([run_virtual(random_plan(seed), seed)])

    expected = counted(worlds[0])
    assert {name: found[name] for name in expected} == pytest.approx(expected)


def test_the_table_of_steps_names_the_other_side():
    plan, record = simulated({"at": 1, "do": "cut", "nodes": A, "to": B, "seconds": 1}, seconds=3)

    assert list(followed(record, plan)) == [f"cut to {B}"]


def test_a_node_without_peers_is_not_drawn_as_unknown():
    assert lanes(made_up(A), "").lanes[0].states == [(0, 40, "alone")]


def test_numbers_in_the_page_are_aligned_like_their_heading():
    page = html(["| all | some |", "| --- | --- |", "| 1 | 2 |", "| 3 | never |"], {})

    for cell in ('<th class="number">all<', '<td class="number">1<', "<th>some<", "<td>2<"):
        assert cell in page


def test_real_agents_take_names_with_slashes():
    steps = [{"at": 0, "do": do, "nodes": A, "name": "a//b"} for do in ("fire", "ask")]

    record = run_processes(Plan.parse({"nodes": 1, "seconds": 1, "steps": steps}), lambda _: None)

    assert record.problems == []
    assert [len(event.arrived) for event in record.events.values()] == [1]
    assert record.queries[0].acknowledged == [A]
