"""Parsing and validation of fault plans."""

import json
import random
from typing import Any
lazy from pathlib import Path

import pytest

from simulations.campaign.campaign import plan_of
from simulations.campaign.faults import Faults
from simulations.plans.plan import ACTIONS, Plan, PlanError, Step, select
from simulations.sweep.source import Source

TOML = """
name = "restart under loss"
nodes = 10
seconds = 120

[settings]
suspicion_mult = 3

[[steps]]
at = 5
do = "loss"
rate = 0.1
seconds = 60

[[steps]]
at = 10
do = "restart"
nodes = "random:3"
with_memory = true
"""


def step(**fields: Any) -> dict[str, Any]:
    return {"at": 1, "do": "kill", "nodes": "all"} | fields


def test_a_plan_cannot_have_more_plain_members_than_nodes() -> None:
    assert Plan.parse({"nodes": 3, "plain": 3}).to_dict()["plain"] == 3
    with pytest.raises(PlanError, match="plain 4 is not between 0 and 3"):
        Plan.parse({"nodes": 3, "plain": 4})


def test_a_toml_file_is_a_plan(tmp_path: Path) -> None:
    path = tmp_path / "plan.toml"
    path.write_text(TOML)

    plan = Plan.load(path)

    assert (plan.name, plan.nodes, plan.seconds) == ("restart under loss", 10, 120)
    assert plan.settings == {"suspicion_mult": 3}
    assert plan.steps == (
        Step(at=5, do="loss", rate=0.1, seconds=60),
        Step(at=10, do="restart", nodes="random:3", with_memory=True),
    )


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_plan_accepts_bom_utf16_and_crlf(tmp_path: Path, encoding: str) -> None:
    path = tmp_path / "plan.toml"
    path.write_bytes(TOML.replace("\n", "\r\n").encode(encoding))
    assert Plan.load(path).name == "restart under loss"


@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(25))
def test_plans_survive_being_written_and_read(seed: int) -> None:
    plan, _ = plan_of(seed, 3.0)

    assert Plan.parse(json.loads(plan.to_json())) == plan


@pytest.mark.parametrize(
    ("data", "text"),
    [
        ([], "the plan is not a table"),
        ({"nodez": 3}, "nodez is unknown"),
        ({"nodes": "3"}, "nodes '3' is not a whole number"),
        ({"nodes": True}, "nodes true is not a whole number"),
        ({"nodes": 0}, "nodes 0 is not between 1 and 100000"),
        ({"seconds": 0}, "seconds 0 is not between"),
        ({"steps": [3]}, "steps[0] is not a table"),
        ({"steps": [{"do": "kill"}]}, "steps[0] has no at"),
        ({"steps": [step(do="bomb")]}, "steps[0].do 'bomb' is unknown; --help lists the actions"),
        ({"steps": [step(nodes="")]}, "steps[0]: kill needs nodes"),
        ({"steps": [step(rate=0.5)]}, "steps[0].rate does not apply to kill"),
        ({"steps": [step(moment=3)]}, "steps[0].moment is unknown"),
        ({"steps": [step(at=99)]}, "steps[0].at 99 is after the plan's end at 60 s"),
        ({"steps": [step(at=-1)]}, "steps[0].at -1 is not between 0 and 60"),
        ({"steps": [step(at=float("nan"))]}, "steps[0].at nan is not between"),
        ({"steps": [step(nodes=["node-000", 3])]}, "steps[0].nodes[1] 3 is not a name such as"),
        ({"steps": [{"at": 1, "do": "delay", "delay": 0}]}, "delay needs delay above 0"),
        ({"steps": [{"at": 1, "do": "loss", "rate": 1, "to": "all"}]}, "with to needs nodes"),
        ({"steps": [step(nodes=[])]}, "steps[0]: kill needs nodes"),
        ({"steps": [step(nodes=["node-000", "all"])]}, "steps[0].nodes 'all' is unknown"),
        ({"steps": [step(nodes="random:x")]}, "steps[0].nodes 'random:x' is not a selector"),
        ({"steps": [step(nodes="some:3")]}, "steps[0].nodes 'some:3' is not a selector"),
        ({"steps": [step(nodes="last:0")]}, "steps[0].nodes 'last:0' is not a selector"),
        ({"steps": [{"at": 1, "do": "loss", "rate": 1.5}]}, "steps[0].rate 1.5 is not between"),
        ({"steps": [step(do="tags", tags=3)]}, "steps[0].tags 3 is not a table"),
        ({"steps": [step(do="tags", tags={"a": 1})]}, "steps[0].tags.a 1 is not text"),
        ({}, "the plan is empty"),
        (
            {"nodes": 3, "steps": [step(nodes="node-003")]},
            "steps[0].nodes 'node-003' is unknown: the nodes are node-000 to node-002, and nodes added by join steps",
        ),
        ({"steps": [step(do="cut", to="node-001,web")]}, "steps[0].to 'web' is unknown"),
        ({"steps": [step(nodes="node-001,")]}, "steps[0].nodes 'node-001,' is not a selector"),
        ({"steps": [step(nodes="a node")]}, "steps[0].nodes 'a node' is not a selector"),
        ({"steps": [step(do="join", nodes="random:2")]}, "'random:2': join takes names"),
        ({"steps": [step(do="join", nodes="all")]}, "steps[0].nodes 'all': join takes names"),
        ({"steps": [step(do="join", nodes="a,,b")]}, "steps[0].nodes 'a,,b' is not a selector"),
        ({"steps": [step(do="fire", count=0)]}, "steps[0].count 0 is not between 1 and 100000"),
        (
            {"steps": [step(do="fire", payload="x" * 510)]},
            "steps[0]: name and payload have 515 bytes, the limit is 512",
        ),
        ({"steps": [{"at": 1, "do": "rotate_key"}]}, "rotate_key needs encrypted = true"),
        ({"settings": {"bogus": 1}}, "settings.bogus is unknown"),
        ({"settings": {"name": "x"}}, "settings.name is unknown"),
        ({"settings": {"probe_interval": "x"}}, "settings.probe_interval 'x' is neither a number"),
        (
            {"settings": {"probe_interval": None}},
            "settings.probe_interval null is neither a number",
        ),
        ({"nodes": None}, "nodes null is not a"),
        ({"nodes": [None, {"a": True}, "None"]}, "nodes [null, {'a': true}, 'None'] is not a"),
        ({"settings": {"eager": 3}}, "settings.eager 3 is not true or false"),
        ({"settings": {"probe_interval": -1}}, "settings: probe_interval -1 is not between"),
        ({"settings": {"label": 3}}, "settings.label 3 is not text"),
    ],
)
def test_invalid_plan_error_names_the_field(data: object, text: str) -> None:
    with pytest.raises(PlanError) as caught:
        Plan.parse(data)

    assert text in str(caught.value)


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        ("a.json", "{", "is not valid json"),
        ("a.toml", "=", "is not valid toml"),
        ("a.toml", "nodes=0", "nodes 0"),
        ("a.toml", "", "the plan is empty"),
        ("a.json", "", "is not valid json"),
        ("a.json", "[" * 100_000, "is not valid json"),
    ],
)
def test_invalid_plan_file_error_names_the_file(
    tmp_path: Path, name: str, text: str, error: str
) -> None:
    path = tmp_path / name
    path.write_text(text)

    with pytest.raises(PlanError) as caught:
        Plan.load(path)

    assert str(caught.value).startswith(str(path))
    assert error in str(caught.value)


def test_selector_accepts_a_list_of_names(tmp_path: Path) -> None:
    path = tmp_path / "plan.toml"
    path.write_text(
        """
        [[steps]]
        at = 1
        do = "cut"
        nodes = ["node-000", "node-001"]
        to = ["node-002"]
        [[steps]]
        at = 2
        do = "kill"
        nodes = ["random:2"]
        """
    )

    cut, kill = Plan.load(path).steps

    assert (cut.nodes, cut.to, kill.nodes) == ("node-000,node-001", "node-002", "random:2")


def test_named_nodes_must_exist_or_join() -> None:
    plan = Plan.parse({"steps": [step(do="join", nodes="web, db"), step(nodes="db,node-003")]})

    assert plan.steps[0].names() == ["web", "db"]
    with pytest.raises(PlanError, match="'node-003' is unknown"):
        plan.with_nodes(3)


@pytest.mark.parametrize(
    ("selector", "names"),
    [
        ("all", ["a", "b", "c"]),
        ("first:2", ["a", "b"]),
        ("last:1", ["c"]),
        ("b", ["b"]),
        ("c, x, a, nobody", ["c", "x", "a"]),
        ("x", ["x"]),
        ("dead:5", ["x"]),
        ("random:9", ["a", "b", "c"]),
    ],
)
def test_selectors(selector: str, names: list[str]) -> None:
    found = select(selector, ["a", "b", "c"], ["x"], random.Random(1))

    assert (sorted(found) if selector.startswith("random") else found) == names


def test_simulator_implements_every_action() -> None:
    faults = {name.removeprefix("_do_") for name in dir(Faults) if name.startswith("_do_")}

    assert faults | {"expect", "run"} == set(ACTIONS)  # these two inject no fault


@pytest.mark.parametrize("stray", [{"protocol": "swim"}, {"staged": True}])
@pytest.mark.parametrize(
    "header", ["settings", "chaos", "workload", "datacenters", "steps", "programs"]
)
def test_a_key_of_the_plan_below_a_header_is_sent_above_it(header, stray):
    with pytest.raises(PlanError, match="move it above"):
        Plan.parse({header: [stray] if header in {"steps", "programs"} else stray})


def test_a_huge_file_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "plan.toml"
    with path.open("wb") as file:
        file.truncate((64 << 20) + 1)

    with pytest.raises(PlanError, match="at most 64 MiB"):
        Plan.load(path)


def test_a_file_at_the_size_limit_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "plan.toml"
    monkeypatch.setattr("simulations.plans.plan.MAX_FILE_BYTES", path.write_bytes(TOML.encode()))

    assert Plan.load(path).nodes == 10


def test_a_json_plan_is_recognized_whatever_the_case_of_its_suffix(tmp_path):
    path = tmp_path / "plan.JSON"
    path.write_text('{"nodes": 7}')
    assert Plan.load(path).nodes == 7
    assert Source.find(str(path)).table == {"nodes": 7}
