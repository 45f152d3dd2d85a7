"""Plans that are valid, but probably not what their authors meant, get a warning."""

import pytest

from simulations.__main__ import main
from simulations.plans.doubts import doubts_about
from simulations.plans.plan import Plan

pytestmark = pytest.mark.slow


def test_a_key_below_the_heading_of_datacenters_gets_a_warning(tmp_path, capsys):
    (tmp_path / "plan.toml").write_text("[datacenters]\neast = 3\n\nseconds = 40\n")

    main(["run", str(tmp_path / "plan.toml")])  # which refuses datacenters, so nothing starts

    assert "warning: datacenters.seconds = 40 is read as a datacenter" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("times", "warned"),
    [({"delay": 80}, ["delay"]), ({"delay": 1, "jitter": 40}, ["jitter"]), ({"delay": "80ms"}, [])],
)
def test_a_delay_that_exceeds_the_plan_gets_a_warning(times, warned):
    plan = Plan.parse({"seconds": 30, "steps": [{"at": 1, "do": "delay", **times}]})

    assert [doubt.split()[0] for doubt in doubts_about(plan)] == [f"steps[0].{k}" for k in warned]
