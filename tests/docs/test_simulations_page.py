"""docs/simulations.md describes the plans that the code accepts."""

import re

from simulations.__main__ import main
from simulations.campaign.plan import ACTIONS
from tests.support.pages import blocks, page


def test_the_example_plan_runs(tmp_path):
    (plan,) = blocks("toml", page("simulations"))
    (tmp_path / "faults.toml").write_text(plan)

    assert main(["run", str(tmp_path / "faults.toml"), "--jobs", "1"]) == 0


def test_every_action_is_listed_with_its_fields():
    def names(cell):
        return tuple(re.findall(r"`(\w+)`", cell))

    rows = re.findall(r"(?m)^\| `(\w+)` \|([^|]*)\|([^|]*)\|[^|]*\|$", page("simulations"))

    assert {action: (names(needs), names(optional)) for action, needs, optional in rows} == ACTIONS
