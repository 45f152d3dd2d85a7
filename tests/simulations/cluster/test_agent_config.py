"""A plan's ``agent_config``: what it may set, where it is found, and its handlers on real agents."""

import json
import subprocess

import pytest

from agent.config.layers import ALL_KEYS
from simulations.cluster.agent_config import ALLOWED
from simulations.cluster.faults import check
from simulations.cluster.virtual_limits import check_virtual
from simulations.local.keeper import status_of
from simulations.plans.file import moved_text, save_plan
from simulations.plans.plan import Plan, PlanError
from simulations.sweep.task import Combination
from tests.support.prerequisites import require_machines
from tests.support.processes import SIMULATE_WITHOUT_PLOTS


def plan_with(folder, config, **keys):
    folder.mkdir(exist_ok=True)
    (folder / "agent.json").write_text(json.dumps(config))
    (folder / "plan.json").write_text(json.dumps({"agent_config": "agent.json", **keys}))
    return Plan.load(folder / "plan.json")


def simulate(folder, *arguments):
    command = [*SIMULATE_WITHOUT_PLOTS, *arguments, "--out", folder / "out"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


def webhook(url):
    return {"type": "event", "handler_type": "http", "http_handler_config": {"path": url}}


def test_every_other_key_of_the_agent_is_refused_by_name(tmp_path):
    others = {key.partition(".")[0] for key in ALL_KEYS}.difference(ALLOWED)

    with pytest.raises(PlanError) as refusal:
        check(plan_with(tmp_path, dict.fromkeys(others)))

    assert ALL_KEYS.issuperset(ALLOWED)
    assert [key for key in others if f"remove {key}: " not in str(refusal.value)] == []


@pytest.mark.parametrize(
    ("config", "error"),
    [
        ({"Retry_Join": ["secret.invalid"]}, "remove retry_join: the agents could join a real pool"),
        ({"store": "etcd://secret.invalid"}, "remove store: .* a real store"),
        ({"notify": ["https://secret.invalid"]}, "remove notify: .* real people"),
        ({"bind": "secret.invalid"}, "remove bind: the simulator chooses"),
        ({"tags": {"dc": "secret"}}, "remove tags: use the plan's settings.tags"),
        ({"event_handler": ["secret"]}, "did you mean 'event_handlers'"),
        ({"event_handler_timeout": 5}, "key event_handler_timeout: 5 is not a duration"),
        ({"watches": [webhook("https://secret.invalid")]}, r"watches\[0\] could reach production"),
        ({"check": {"name": "db", "tcp": "secret.invalid:1", "interval": "1s"}}, "'db' could"),
        (
            {"service": {"name": "a", "check": {"http": "http://secret.invalid", "interval": "1s"}}},
            "could reach production",
        ),
        (
            {"check": {"name": "db", "args": ["true"], "interval": "1s"}},
            "configure 'enable_local_script_checks' to true",
        ),
        ([], "cannot be read: not a JSON object"),
    ],
)  # fmt: skip
def test_refusal_gives_the_reason_and_no_value(tmp_path, config, error):
    with pytest.raises(PlanError, match=error) as refusal:
        check(plan_with(tmp_path, config))

    assert "secret" not in str(refusal.value)


def test_loopback_addresses_are_accepted(tmp_path):
    checks = [{"name": "db", "tcp": "[::1]:1", "interval": "1s"}]
    check(plan_with(tmp_path, {"watches": [webhook("http://localhost:1/")], "checks": checks}))


def test_missing_file_is_refused(tmp_path):
    with pytest.raises(PlanError, match="agent_config 'no' is not a file, seen from the plan"):
        Plan.parse({"agent_config": "no"}, tmp_path)


@pytest.mark.parametrize("size", [{"nodes": 2}, {"datacenters": {"east": 2}}])
def test_virtual_time_names_the_engine_that_runs_handlers(tmp_path, size):
    with pytest.raises(PlanError, match=r"handlers.*use `gossip simulate cluster"):
        check_virtual(plan_with(tmp_path, {}, **size))


def test_copies_in_another_folder_find_the_file_and_the_handlers(tmp_path):
    table = {"agent_config": "agent.json", "steps": [{"at": 1, "do": "heal"}]}
    plan = plan_with(tmp_path / "plans", {}, **table)
    save_plan(plan, tmp_path / "saved.toml")
    for name in ("moved.toml", "moved.json"):
        (tmp_path / name).write_text(moved_text(plan, table, tmp_path / name))

    for name in ("saved.toml", "moved.toml", "moved.json"):
        copy = Plan.load(tmp_path / name)
        assert (copy, copy.folder) == (plan, tmp_path / "plans")


def test_sweep_repeats_its_runs_if_the_file_has_changed(tmp_path):
    digests = set()
    for config in ({}, {"event_handlers": ["true"]}):
        plan_with(tmp_path, config)
        table = {"agent_config": "agent.json"}
        digests.add(Combination("processes", {}, table, str(tmp_path)).digest)

    assert len(digests) == 2


def test_handlers_run_beside_the_plan_and_their_failures_are_reported(tmp_path):
    home = tmp_path / "plans"
    handlers = [
        "user:fails=echo no room >&2; exit 3",
        "user:missing=./missing.sh",
        'user:hangs=echo "$CONSUL_HTTP_ADDR" > address; echo $$ > pid; exec sleep 600',
    ]
    steps = [
        {"at": 0, "do": "fire", "nodes": "all", "name": name}
        for name in ("fails", "missing", "hangs")
    ]
    log = tmp_path / "out/node-000.log"
    done_all = f"test -s pid && grep -q code=3 {log} && grep -q 'cannot run' {log}"
    steps.append(
        {"at": 0, "do": "expect", "nodes": "all", "command": ["sh", "-c", done_all], "within": 60}
    )
    plan_with(home, {"event_handlers": handlers}, nodes=1, seconds=0.1, steps=steps)

    done = simulate(tmp_path, "cluster", "plans/plan.json")

    report = json.loads((tmp_path / "out/report.json").read_text())
    assert done.returncode == 1
    assert [one["met"] for one in report["expectations"]] == [True]
    (problem,) = report["problems"]
    assert "a handler could not be started on node-000" in problem
    assert "missing.sh" in problem
    assert any("A handler failed on node-000" in w and "no room" in w for w in report["warnings"])
    assert "no room" in done.stdout
    assert any("A handler was still running on node-000" in w for w in report["warnings"])
    assert (home / "address").read_text().endswith("/node-000/http\n")
    assert status_of(int((home / "pid").read_text()))[0] in b"XZ"


def test_only_a_check_that_cannot_be_started_is_reported(tmp_path):
    scripts = {
        "fails": ["sh", "-c", "echo cannot run a query: no leader; exit 2"],
        "hangs": ["sh", "-c", "touch began; exec sleep 600"],
        "missing": ["./missing.sh"],
    }
    checks = [{"name": name, "args": args, "interval": "1s"} for name, args in scripts.items()]
    all_ran = "test -e began && test $(grep -c 'check is critical' out/node-000.log) -ge 2"
    step = {"at": 0, "do": "expect", "nodes": "all", "command": ["sh", "-c", all_ran], "within": 60}
    config = {"enable_local_script_checks": True, "checks": checks}
    plan_with(tmp_path, config, nodes=1, seconds=0.1, steps=[step])

    done = simulate(tmp_path, "cluster", "plan.json")

    report = json.loads((tmp_path / "out/report.json").read_text())
    assert done.returncode == 1
    (problem,) = report["problems"]
    assert "a check could not be started on node-000" in problem
    assert "missing.sh" in problem
    assert [warning for warning in report["warnings"] if "handler" in warning] == []


def test_later_node_runs_the_retained_event(tmp_path):
    handlers = ["latest:kept=touch kept-$GOSSIP_NODE"]
    has_run = ["sh", "-c", "test -e kept-node-001"]
    steps = [
        {"at": 0, "do": "fire", "nodes": "all", "name": "kept", "retain": True},
        {"at": 1, "do": "join", "nodes": "node-001"},
        {"at": 1, "do": "expect", "nodes": "node-000", "command": has_run, "within": 60},
    ]
    plan_with(tmp_path, {"event_handlers": handlers}, nodes=1, seconds=1, steps=steps)

    done = simulate(tmp_path, "cluster", "plan.json")

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.system
def test_included_plan_deploys_to_a_site_that_was_cut_off(tmp_path):
    require_machines()

    done = simulate(tmp_path, "cluster", "deploy-to-sites")

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.system
def test_included_plan_deploys_to_its_zone_only(tmp_path):
    require_machines()

    done = simulate(tmp_path, "cluster", "deploy-to-zone")

    assert done.returncode == 0, done.stdout + done.stderr
    (event,) = json.loads((tmp_path / "out/report.json").read_text())["events"]
    assert (sorted(event["reached"]), event["missed"]) == (["node-003", "node-004"], [])
