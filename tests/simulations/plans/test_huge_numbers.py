"""A number that no float can hold, or that Python refuses to read, gets a short error."""

import json
from copy import deepcopy
from dataclasses import fields

import pytest

from gossip.system.simulator import toml_text
from simulations.plans.effects import check_effects
from simulations.plans.plan import SETTING_DEFAULTS, Plan, PlanError
from simulations.plans.steps import PLAN_TYPES, SELECTORS, STEP_TYPES
from simulations.plans.tuning import POOL_SETTINGS
from simulations.plans.workload_table import Workload

PLAN = {
    "steps": [{"at": 1, "do": "expect", "nodes": "all", "alive": "all"}],
    "programs": [{"name": "app", "command": ["app"], "ready": ["ready"]}],
    "workload": {"write": ["write"], "read": ["read"]},
    "chaos": {},
}
PLACES = [
    *PLAN_TYPES,
    *(f"steps[0].{key}" for key in STEP_TYPES),
    *(f"settings.{key}" for key in SETTING_DEFAULTS),
    *(f"wan_settings.{key}" for key in POOL_SETTINGS),
    *(f"workload.{field.name}" for field in fields(Workload)),
    "chaos.from",
    "chaos.until",
    "datacenters.east",
    "programs[0].ready_within",
]
SELECTOR_PLACES = [
    *(f"steps[0].{key}" for key in SELECTORS if key != "to"),
    "programs[0].nodes",
    "workload.nodes",
    "chaos.nodes",
]


def plan_with(place, value):
    plan = table = deepcopy(PLAN)
    *parents, key = place.split(".")
    for parent in parents:
        table = table[parent[:-3]][0] if parent.endswith("[0]") else table.setdefault(parent, {})
    table[key] = value
    return plan


def refusal_of(plan):
    with pytest.raises(PlanError) as caught:
        check_effects(Plan.parse(plan))
    return str(caught.value)


@pytest.mark.parametrize("number", [10**400, -(10**400), 10**5000], ids=["400", "-400", "5000"])
def test_a_huge_number_is_refused_with_its_place(number):
    for place in PLACES:
        said = refusal_of(plan_with(place, number))

        assert said == f"{place} is too large: it has more than 40 digits"


def test_the_largest_number_that_a_setting_takes_is_accepted():
    assert Plan.parse({"settings": {"max_ltime_jump": 2**63 - 1}})


@pytest.mark.parametrize(
    "number", ["9" * 400, "9" * 5000, "9" * 5000 + ".5"], ids=["400", "5000", "float"]
)
@pytest.mark.parametrize("suffix", ["toml", "json"])
def test_a_huge_number_in_a_file_gets_a_short_error(tmp_path, suffix, number):
    plan = {"steps": [{"at": 1, "do": "loss", "rate": 12345}]}
    text = json.dumps(plan) if suffix == "json" else f"steps = {toml_text(plan['steps'])}"
    path = tmp_path / f"plan.{suffix}"
    path.write_text(text.replace("12345", number))

    with pytest.raises(PlanError, match=r"too large|inf is not between") as caught:
        Plan.load(path)

    assert len(str(caught.value).removeprefix(str(path))) < 80


@pytest.mark.parametrize("kind", ["random", "randon"])
@pytest.mark.parametrize("place", SELECTOR_PLACES)
def test_a_count_that_python_cannot_read_is_refused(place, kind):
    said = refusal_of(plan_with(place, f"{kind}:{'9' * 5000}"))

    assert said == f"{place} '{kind}:99999... (5,000 digits)' has a count that is too large"


def test_an_error_abbreviates_a_huge_count():
    said = refusal_of({"steps": [{"at": 1, "do": "kill", "nodes": "random:" + "9" * 400}]})

    assert "99999... (400 digits)" in said
    assert len(said) < 200


def test_a_huge_count_selects_all_nodes_where_too_few_are_allowed():
    program = {"name": "app", "command": ["app"], "nodes": "first:" + "9" * 400}
    plan = Plan.parse({"nodes": 2, "programs": [program]})

    assert plan.nodes_of(plan.programs[0]) == plan.names
