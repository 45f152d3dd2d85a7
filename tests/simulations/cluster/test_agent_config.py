"""A plan's ``agent_config``: what it may set, where it is found, and its handlers on real agents."""

import json
import subprocess
from dataclasses import replace
from itertools import batched

import pytest

from agent.config.layers import ALL_KEYS
from simulations.cluster.agent_config import ALLOWED, MAX_MISTAKES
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

    assert ALL_KEYS.issuperset(ALLOWED)
    for keys in batched(others, MAX_MISTAKES, strict=False):
        with pytest.raises(PlanError) as refusal:
            check(plan_with(tmp_path, dict.fromkeys(keys)))

        assert [key for key in keys if f"remove {key}: " not in str(refusal.value)] == []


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


@pytest.mark.parametrize(
    ("watch", "keys", "error"),
    [
        ({"type": "checks"}, {}, r"watches\[0\] would never run: .* servers = 1"),
        ({"type": "key", "key": "a", "datacenter": "prod"}, {"servers": 1}, "'prod', .* only dc1"),
        ({"type": "nodes", "datacenter": "dc1"}, {"datacenters": {"east": 1}}, "only east"),
    ],
)
def test_a_watch_that_cannot_run_is_refused(tmp_path, watch, keys, error):
    with pytest.raises(PlanError, match=error):
        check(plan_with(tmp_path, {"watches": [watch | {"handler": "true"}]}, **keys))


@pytest.mark.parametrize(
    ("watch", "keys"),
    [
        *(({"type": kind}, {}) for kind in ("members", "event", "query")),
        ({"type": "checks", "datacenter": "dc1"}, {"servers": 1}),
        ({"type": "nodes", "datacenter": "west"}, {"datacenters": {"east": 1, "west": 1}}),
    ],
)
def test_a_watch_that_can_run_is_accepted(tmp_path, watch, keys):
    check(plan_with(tmp_path, {"watches": [watch | {"handler": "true"}]}, **keys))


def test_a_file_of_many_unknown_keys_gets_a_short_refusal(tmp_path):
    with pytest.raises(PlanError, match="more mistakes") as refusal:
        check(plan_with(tmp_path, {f"key{number}": 1 for number in range(10_000)}))

    assert len(str(refusal.value).splitlines()) == 51


def report_of(folder, config, *steps, **keys):
    plan_with(folder, config, **{"nodes": 1, "seconds": 0.1, "steps": steps, **keys})
    done = simulate(folder, "cluster", "plan.json")
    assert done.returncode in {0, 1}, done.stderr
    return json.loads((folder / "out/report.json").read_text())


FIRE = {"at": 0, "do": "fire", "nodes": "node-000", "name": "deploy"}
FAILS = "user:deploy=echo no room >&2; exit 3"
HAS_ENDED = {"command": ["grep", "-q", "code=3", "out/node-000.log"], "within": 60}
UNTIL_IT_HAS_ENDED = {"do": "tags", "nodes": "all", "tags": {"a": "b"}, "when": HAS_ENDED}


def test_a_handler_that_fails_without_a_fault_fails_the_plan(tmp_path):
    report = report_of(tmp_path, {"event_handlers": [FAILS]}, FIRE, UNTIL_IT_HAS_ENDED)

    (problem,) = report["problems"]
    assert problem.startswith("a handler failed on node-000. ")
    assert problem.endswith("exit status 3: no room")
    (run,) = report["handler_runs"]
    assert (run["node"], run["event"], run["outcome"]) == ("node-000", "deploy", "failed")


def test_a_handler_that_fails_after_a_fault_only_warns(tmp_path):
    pause = {"at": 0, "do": "pause", "nodes": "all", "seconds": 0.01}
    report = report_of(tmp_path, {"event_handlers": [FAILS]}, pause, FIRE, UNTIL_IT_HAS_ENDED)

    assert report["passed"]
    assert any(text.startswith("A handler failed on node-000") for text in report["warnings"])


def test_what_never_ran_is_named_and_the_verdict_needs_no_log(tmp_path):
    config = {
        "log_level": "err",
        "enable_local_script_checks": True,
        "event_handlers": ["user:deploy=./deploy.sh", "touch handled"],
        "watches": [{"type": "event", "name": "other", "args": ["true"]}],
        "checks": [
            {"name": "daily", "args": ["true"], "interval": "8760h"},
            {"name": "gone", "args": ["sh", "-c", "./missing.sh"], "interval": "1s"},
        ],
    }
    is_critical = "test -e handled && python has_result.py"
    (tmp_path / "has_result.py").write_text(HAS_RESULT)
    step = {
        "at": 0,
        "do": "expect",
        "nodes": "all",
        "command": ["sh", "-c", is_critical],
        "within": 60,
    }

    report = report_of(tmp_path, config, step)

    (problem,) = report["problems"]
    assert problem.startswith("a check could not be started on node-000. The check 'gone' ")
    assert sorted(text for text in report["warnings"] if "ran on no node" in text) == [
        "The check 'daily' ran on no node.",
        "The event handler for user:deploy to ./deploy.sh ran on no node.",
        "The watch of event other to true ran on no node for an event.",
    ]


HAS_RESULT = """
import json, os, urllib.request
checks = json.load(urllib.request.urlopen(f"http://{os.environ['CONSUL_HTTP_ADDR']}/v1/agent/checks"))
assert checks["gone"]["Output"]
"""


def test_a_check_whose_script_is_installed_later_fails_no_plan(tmp_path):
    config = {
        "enable_local_script_checks": True,
        "checks": [{"name": "gone", "args": ["sh", "-c", "./late.sh"], "interval": "1s"}],
    }
    (tmp_path / "has_result.py").write_text(HAS_RESULT)
    (tmp_path / "new.sh").write_text("#!/bin/sh\necho ran >>runs")
    (tmp_path / "new.sh").chmod(0o755)
    has_failed = {"command": ["python", "has_result.py"], "within": 60}
    install = {
        "do": "run",
        "nodes": "all",
        "command": ["mv", "new.sh", "late.sh"],
        "when": has_failed,
    }
    ran_twice = ["sh", "-c", "test $(wc -l <runs) -ge 2"]
    expect = {"at": 0, "do": "expect", "nodes": "all", "command": ran_twice, "within": 60}

    report = report_of(tmp_path, config, install, expect)

    assert report["passed"]
    assert [run["outcome"] for run in report["handler_runs"]] == ["not started", "succeeded"]


def test_a_file_that_defines_nothing_warns(tmp_path):
    report = report_of(tmp_path, {})

    assert report["passed"]
    assert any("defines no handler" in text for text in report["warnings"])


@pytest.mark.system
@pytest.mark.parametrize(("script", "unmet"), [("atomically", []), ("in-place", ["node-001"])])
def test_included_plan_kills_a_node_during_its_deployment(tmp_path, script, unmet):
    plan = Plan.find("kill-during-deploy")
    config = plan.agent_config.with_name(f"deploy-{script}.hcl")
    save_plan(replace(plan, agent_config=config), tmp_path / "plan.toml")

    simulate(tmp_path, "cluster", "plan.toml")

    report = json.loads((tmp_path / "out/report.json").read_text())
    assert [one["node"] for one in report["expectations"] if not one["met"]] == unmet
    assert (report["passed"], report["problems"]) == (not unmet, [])
    runs = [run for run in report["handler_runs"] if run["node"] == "node-001" and run["event"]]
    assert [run["outcome"] for run in runs] == ["interrupted", "succeeded"]
