"""Programs, servers and expectations in plan files."""

import json

import pytest

from simulations.plans.plan import Plan, PlanError

APP = {"name": "app", "command": ["true"]}
EXPECT = {"at": 1, "do": "expect", "nodes": "all"}
KILL = {"at": 1, "do": "kill", "nodes": "node-001"}


def test_a_plan_with_commands_survives_json_and_knows_its_folder(tmp_path):
    steps = [EXPECT | {"command": ["true", ""]}, EXPECT | {"alive": ["node-000", "node-001"]}]
    data = {"servers": 1, "programs": [APP | {"nodes": ["node-001"]}], "steps": steps}
    (tmp_path / "plan.json").write_text(json.dumps(data))

    plan = Plan.load(tmp_path / "plan.json")

    assert Plan.parse(plan.to_dict()) == Plan.parse(json.loads(plan.to_json())) == plan
    assert plan.with_nodes(3).folder == tmp_path
    assert plan.has_commands
    assert not Plan.parse({"steps": steps[1:]}).has_commands


@pytest.mark.parametrize(
    ("data", "text"),
    [
        ({"servers": 6}, "servers 6 is not between 0 and 5"),
        ({"folder": "nowhere"}, "folder 'nowhere' is not a folder"),
        ({"programs": [APP | {"command": "python app.py"}]}, "is not a list such as"),
        ({"programs": [APP | {"command": []}]}, "programs[0].command names no executable"),
        ({"programs": [APP | {"command": ["a", 1]}]}, "programs[0].command[1] 1 is not text"),
        ({"programs": [APP | {"command": ["a\0"]}]}, "contains NUL"),
        ({"programs": [APP | {"name": "../a"}]}, "programs[0].name '../a' must be"),
        ({"programs": [APP | {"node": "all"}]}, "programs[0].node is unknown"),
        ({"programs": [APP | {"nodes": "web"}]}, "programs[0].nodes 'web' selects none"),
        ({"programs": [APP | {"nodes": "node-000,web"}]}, "programs[0].nodes 'web' is unknown"),
        ({"programs": [{"name": "app"}]}, "programs[0] has no command"),
        ({"programs": [APP, APP]}, "programs[1].name 'app' is used twice"),
        ({"steps": [KILL | {"program": "app"}]}, "steps[0].program 'app' is unknown"),
        ({"programs": [APP | {"nodes": "first:1"}], "steps": [KILL | {"program": "app"}]}, "app does not run on node-001"),
        ({"steps": [KILL | {"program": "app", "machine": True}]}, "machine concerns the node"),
        ({"steps": [EXPECT]}, "expect needs command, or some of alive"),
        ({"steps": [EXPECT | {"command": ["a"], "event": "e"}]}, "event does not combine with command"),
        ({"steps": [EXPECT | {"failed": "web"}]}, "steps[0].failed 'web' is unknown"),
        ({"steps": [EXPECT | {"alive": "all", "within": -1}]}, "steps[0].within -1 is not between"),
    ],
)  # fmt: skip
def test_a_wrong_field_is_named(data, text):
    with pytest.raises(PlanError) as error:
        Plan.parse(data)

    assert text in str(error.value)
