"""A plan gives its clients a role, and reserved tags are refused before the start."""

import json
import subprocess

import pytest

from simulations.cluster.faults import check
from simulations.cluster.virtual import run_virtual
from simulations.cluster.virtual_limits import check_virtual
from simulations.plans.plan import Plan, PlanError
from tests.support.processes import SIMULATE_WITHOUT_PLOTS


def tags(nodes, at=0, **given):
    return {"at": at, "do": "tags", "nodes": nodes, "tags": given}


@pytest.mark.parametrize("engine", [check, check_virtual])
@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"settings": {"tags": {"build": "1"}}}, 'settings.tags: .*"build"'),
        ({"steps": [tags("all", dc="x")]}, r'steps\[0\].tags: .*"dc"'),
        ({"steps": [tags("all", role="consul")]}, r"steps\[0\].tags: .*servers"),
        ({"steps": [tags("east-000", role="web")]}, r"steps\[0\].tags: .*east-000 is a server"),
    ],
)
def test_a_reserved_tag_is_refused_with_its_place(engine, keys, error):
    with pytest.raises(PlanError, match=error):
        engine(Plan.parse({"datacenters": {"east": 2}, **keys}))


@pytest.mark.slow
@pytest.mark.parametrize(("at", "with_memory"), [(2, False), (2, True), (12, True)])
def test_where_and_tag_select_by_role_before_and_after_a_restart(at, with_memory):
    steps = [
        tags("east-002", role="db"),
        tags("east-003", zone="b"),
        tags("east-002", at=1, role="db", zone="b"),
        tags("east-003", at=1, zone="c"),
        {"at": at, "do": "restart", "nodes": "east-002,east-003", "with_memory": with_memory},
        *({"at": 9, "do": "fire", "nodes": "east-000", "name": role, "where": {"role": role}} for role in ("web", "db")),
        {"at": 9, "do": "expect", "nodes": "tag:role=web", "event": "web", "within": 3},
    ]  # fmt: skip
    keys = {"datacenters": {"east": 4}, "seconds": 12, "settings": {"tags": {"role": "web"}}}

    record = run_virtual(Plan.parse(keys | {"steps": steps}), 1)

    reached = {event.name: sorted(event.arrived) for event in record.events.values()}
    assert reached == {"web": ["east-001"], "db": ["east-002"]}
    assert [(one.node, one.met) for one in record.verdicts] == [("east-001", True)]
    assert record.problems == []


@pytest.mark.system
def test_handlers_get_the_role_from_their_first_run_on(tmp_path):
    handler = 'member-join,user:deploy=echo "$SERF_EVENT $SERF_SELF_ROLE" >>"$GOSSIP_NODE"'
    (tmp_path / "a.json").write_text(json.dumps({"event_handlers": [handler]}))
    has_all = "grep -qx 'member-join web' node-000 && grep -qx 'user db' node-000"
    joined = {"command": ["test", "-s", "node-000"], "within": 60}
    steps = [
        tags("all", role="db") | {"label": "db", "when": joined},
        {"do": "fire", "nodes": "all", "name": "deploy", "when": {"after": "db", "within": 60}},
        {"at": 0, "do": "expect", "nodes": "all", "command": ["sh", "-c", has_all], "within": 60},
    ]
    plan = {"nodes": 1, "seconds": 1, "settings": {"tags": {"role": "web"}}, "steps": steps}
    (tmp_path / "plan.json").write_text(json.dumps(plan | {"agent_config": "a.json"}))

    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", "plan.json"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.system
def test_a_tags_step_also_replaces_the_tags_that_a_command_has_set(tmp_path):
    def run(script, **more):
        return {"at": 0, "do": "run", "nodes": "all", "command": ["sh", "-c", script], **more}

    steps = [
        run("gossip tags -set canary=yes", label="set"),
        tags("all", zone="c") | {"label": "replace", "when": {"after": "set", "within": 60}},
        run("gossip members -detailed >members", when={"after": "replace", "within": 60}),
    ]
    (tmp_path / "plan.json").write_text(json.dumps({"nodes": 1, "seconds": 0.1, "steps": steps}))

    subprocess.run([*SIMULATE_WITHOUT_PLOTS, "cluster", "plan.json"], cwd=tmp_path, check=True)

    members = (tmp_path / "members").read_text()
    assert ("zone=c" in members, "canary" in members) == (True, False)
