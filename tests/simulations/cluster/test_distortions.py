"""A figure that would mislead gets a warning whose cure works, or is left out."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from simulations.__main__ import main
from simulations.cluster import join_gossip
from simulations.cluster.results.distortions import report_distortions
from simulations.cluster.results.record import Record
from simulations.cluster.results.report import step_table
from simulations.cluster.results.samples import measure
from simulations.cluster.virtual import run_virtual
from simulations.plans.plan import Plan
from simulations.sweep.caveats import caveats
from tests.support.pages import blocks, page

pytestmark = pytest.mark.slow

JOINS = "still gossiping their joins"


def fire(at, **fields):
    return {"at": at, "do": "fire", "nodes": "last:1", **fields}


def outcome(*steps, **keys):
    """Return the figures, the warnings of ``run`` and those of a sweep."""
    plan = Plan.parse({"seconds": 6, "steps": list(steps), **keys})
    record = run_virtual(plan, 1)
    return (
        measure(record),
        " ".join(report_distortions(plan, record)),
        " ".join(caveats(plan, record)),
    )


def printed(folder, capsys, command, *options, status=0, **plan):
    (folder / "plan.json").write_text(json.dumps(plan))
    assert main([command, str(folder / "plan.json"), *options]) == status
    return capsys.readouterr().out


def test_an_event_behind_the_joins_is_named_even_in_a_small_pool():
    figures, of_run, of_sweep = outcome(fire(0), nodes=10)

    assert figures["event_all_s"] > 0.1
    assert "the time of an event may be too high. Set joined = true" in of_run
    assert "event_all_s" in of_sweep


@pytest.mark.parametrize(("at", "joined"), [(0, True), (4, False)])
def test_each_cure_gives_the_time_of_a_settled_pool(at, joined):
    figures, *warnings = outcome(fire(at), nodes=20, joined=joined)

    assert figures["event_all_s"] < 0.003
    assert warnings == ["", ""]


def test_the_plans_own_backlog_is_not_blamed_on_the_joins():
    _, *warnings = outcome(fire(0, count=50), fire(0.1), nodes=6, joined=True)

    assert warnings == ["", ""]


def test_only_a_sweep_shows_traffic_and_warns_of_it():
    _, of_run, of_sweep = outcome(nodes=10, seconds=30)

    assert not of_run
    assert "the traffic may be too high" in of_sweep


@pytest.mark.parametrize(
    "name", ["kill-and-pause", "partition-and-heal", "swim-spread", "guide", "tutorial"]
)
def test_the_plans_of_the_guide_get_no_warning(tmp_path, name):
    texts = {
        "guide": blocks("toml", page("guide/simulations"))[0],
        "tutorial": page("guide/tutorial").split("split.toml <<'END'")[1].split("END")[0],
    }
    (tmp_path / "plan.toml").write_text(texts.get(name, ""))
    plan = Plan.load(tmp_path / "plan.toml") if name in texts else Plan.find(name)

    record = run_virtual(plan, 1)

    assert report_distortions(plan, record) == []
    assert JOINS not in " ".join(caveats(plan, record))


@pytest.mark.parametrize(("rates", "warns"), [([0.79], False), ([0.8], True), ([0.6, 0.6], True)])
def test_a_heavy_loss_at_a_node_is_said_to_spare_tcp(rates, warns):
    _, *warnings = outcome(*({"at": 2, "do": "loss", "nodes": "last:1", "rate": r} for r in rates))

    assert ["spares TCP" in text for text in warnings] == [warns, warns]


def test_a_loss_with_to_fails_the_node_as_on_real_agents():
    loss = {"at": 2, "do": "loss", "nodes": "all", "to": "last:1", "rate": 1}

    figures, of_run, _ = outcome(loss, nodes=6, seconds=30)

    assert figures["false_alarms"] == 6
    assert not of_run


@pytest.mark.parametrize(("at", "has_time"), [(1.5, True), (15, False)])
def test_a_force_leave_has_a_time_only_while_the_member_seems_alive(at, has_time):
    steps = [
        {"at": 0, "do": "delay", "delay": 0.2},
        {"at": 1, "do": "kill", "nodes": "node-004"},
        {"at": at, "do": "force_leave", "nodes": "node-000", "to": "node-004"},
    ]
    plan = Plan.parse({"seconds": 20, "steps": steps})

    followed = step_table(run_virtual(plan, 1), plan)[1][-1][-1]

    assert bool(followed) == has_time
    assert "0.00" not in followed


def test_the_verdict_names_a_wrong_view(tmp_path, capsys):
    steps = [{"at": 2, "do": "kill", "nodes": "last:1", "machine": True}]
    settings = {"probe_interval": 10, "suspicion_mult": 20}

    text = printed(tmp_path, capsys, "run", status=1, seconds=5, steps=steps, settings=settings)

    failure = next(line for line in text.splitlines() if line.startswith("FAILED"))
    assert "node-003 still showed node-004 alive" in failure


def test_a_sweep_shows_lost_events_first_and_appends_the_wan_columns(tmp_path, capsys):
    steps = [
        {"at": 1, "do": "partition", "nodes": "first:1"},
        fire(2),
        {"at": 3, "do": "kill", "nodes": "first:1"},
    ]
    options = ("--seeds", "1", "--no-plots", "--out", str(tmp_path / "out"))

    text = printed(tmp_path, capsys, "sweep", *options, seconds=5, steps=steps)

    assert "runs deliveries_missing" in " ".join(text.split())
    head = (tmp_path / "out/runs.csv").read_text().splitlines()[0]
    assert head.endswith(
        "busy,status,problem,warnings,host,wan_kill_all_s,wan_kill_all_s_at_least,again,logs"
    )


@pytest.mark.parametrize("last", [0, ConnectionRefusedError()])
async def test_a_real_agent_is_asked_until_its_queue_drains_or_it_dies(monkeypatch, last):
    monkeypatch.setattr(join_gossip, "READ_INTERVAL", 0)
    answers = [Mock(json=Mock(return_value={"Health": {"Queued": n}})) for n in (6, 3, 0)]
    call = AsyncMock(side_effect=[*answers[:2], last or answers[2]])
    record = Record("processes")
    record.begin(["a", "b"])
    record.fired("key", "deploy", "a", 0.1)
    record.arrived("key", "b", 0.4)
    joins = join_gossip.JoinGossip(
        [SimpleNamespace(name="a", agent=Mock(call=call))], record.join_queues
    )

    await joins.prepare()
    await joins.follow(Mock(side_effect=[0.2, 0.4]))

    assert record.join_queues.until == 0.4
    assert "Set staged = true" in report_distortions(Plan(), record)[0]


@pytest.mark.parametrize(("origin", "warns"), [("virtual", True), ("processes", False)])
def test_80_ms_are_long_only_in_virtual_time(origin, warns):
    record = Record(origin)
    record.begin(["a", "b"])
    record.join_queues.note("a", 0.0, 9)
    record.join_queues.note("a", 1.0, 0)
    record.fired("key", "deploy", "a", 0.1)
    record.arrived("key", "b", 0.18)

    assert bool(report_distortions(Plan(), record)) == warns
