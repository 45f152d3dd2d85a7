"""``workload.not_written``: writes that certainly failed, and reads that show them anyway."""

import json
import subprocess
from xml.etree import ElementTree as ET

import pytest

from simulations.cluster.experiment import run_processes
from simulations.cluster.results.cases import cases_of, summary
from simulations.cluster.results.history import History, Write
from simulations.cluster.results.set_checks import check
from simulations.cluster.results.story import lanes
from simulations.cluster.results.workload import workload_lines
from simulations.plans.plan import Plan, PlanError
from tests.simulations.cluster.test_workload import A, B, judged, plan_with, read, reasons, wrote
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

pytestmark = pytest.mark.slow

CLAIM = "workload: no refused write is read"
WRITES = [wrote(1, 1), Write(A, 2, 3, "exit status 10", value=2, refused=True)]


@pytest.mark.parametrize(
    ("statuses", "message"),
    [
        ([10, 0], "cannot have 0, which acknowledges"),
        ([-9], "-9 is not an exit status"),
        ([256], "256 is not an exit status"),
        ([124], "timed out"),
        ([137], "killed by a signal"),
        ([True], "is not a whole number"),
        ([1.0], "is not a whole number"),
        (["1"], "is not a whole number"),
        (1, "is not a list"),
    ],
)
def test_a_status_that_cannot_mean_a_refusal_is_rejected(statuses, message):
    with pytest.raises(PlanError, match=f"workload.not_written .*{message}"):
        plan_with(not_written=statuses)


def test_a_saved_plan_keeps_the_statuses():
    plan = plan_with(not_written=[1, 255])

    assert Plan.parse(plan.to_dict()).workload.not_written == (1, 255)


@pytest.mark.parametrize(
    ("early", "final", "failures"),
    [
        pytest.param(read([1], 4), [1], [], id="never read"),
        pytest.param(read([1], 4), [1, 2], ["refused but read"], id="only in the final reads"),
        pytest.param(read([1, 2], 4), [1], ["refused but read"], id="gone in the end"),
        pytest.param(read([1, 2], 2.5), [1], ["refused but read"], id="before the rollback"),
        pytest.param(read([1, 2], 1.5), [1], ["never written"], id="before the write"),
    ],
)
def test_no_read_may_show_a_refused_value(early, final, failures):
    _, cases = judged(lambda *_: final, WRITES, [early], not_written=[10], forbid=["vanished"])

    assert reasons(cases) == failures


@pytest.mark.parametrize(("final", "state"), [([1], "refused write"), ([1, 2], "refused but read")])
def test_the_picture_marks_a_refused_write(final, state):
    record, _ = judged(lambda *_: final, WRITES, not_written=[10])

    assert lanes(record, "").lanes[0].ticks == {"kept": [1], state: [2]}


def test_the_check_does_not_pass_without_a_refusal():
    record, cases = judged(lambda *_: [1, 2, 3], not_written=[10])

    assert {case.name: case.result for case in cases}[CLAIM] == "skipped"
    assert summary(cases).startswith("Passed: ")
    assert "Refusals were not checked" in " ".join(workload_lines(record.workload, cases))


def test_a_plan_without_the_key_has_no_such_check():
    record, cases = judged(lambda *_: [1, 2, 3])

    assert CLAIM not in [case.name for case in cases]
    assert "refus" not in " ".join(workload_lines(record.workload, cases)).lower()


@pytest.mark.parametrize(
    ("values", "line"),
    [([1], "1 of 2 writes were refused"), ([2], "1 of 1 refused writes was read")],
)
def test_a_run_that_was_stopped_does_not_clear_the_store(values, line):
    found = check(History(WRITES, [read(values, 4)]), None, 5)

    assert next(workload_lines(found, [])).startswith(line)


def run_store(folder, before_refusing):
    """Test a store that refuses the value 1. Return the process, the counts and the JUnit case."""
    (folder / "write.sh").write_text(f"""
        if [ $VALUE = 1 ]; then {before_refusing}; echo over quota; exit 10; fi
        echo $VALUE >>values
    """)
    (folder / "plan.toml").write_text("""
        nodes = 1
        seconds = 1
        [workload]
        write = ["sh", "write.sh"]
        not_written = [10]
        read = ["cat", "values"]
        timeout = 30
        stable_for = 0.1
    """)
    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", "plan.toml", "--out=out", "--junit=r.xml"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    counts = json.loads((folder / "out/report.json").read_text())["workload"]
    return done, counts, ET.parse(folder / "r.xml").find(f".//testcase[@name='{CLAIM}']")  # noqa: S314


def test_a_store_that_keeps_a_refused_value_fails(tmp_path):
    done, counts, case = run_store(tmp_path, "echo $VALUE >>values")

    assert done.returncode == 1, done.stdout + done.stderr
    assert (counts["refused"], counts["refused_but_read"], counts["unknown"]) == (1, 1, 0)
    message = f"The write of 1 ended with exit status 10, yet {A} read it"
    assert message in case.find("failure").get("message")
    assert message in (tmp_path / "out/report.json").read_text()
    assert "over quota" in case.find("failure").text
    for text in (done.stdout, (tmp_path / "out/report.md").read_text()):
        assert message in text
        assert "over quota" in text
    assert '"outcome": "refused"' in (tmp_path / "out/history.jsonl").read_text()


def test_the_same_store_passes_without_its_bug(tmp_path):
    done, _, case = run_store(tmp_path, "true")

    assert done.returncode == 0, done.stdout + done.stderr
    assert "0 of 1 refused writes were read" in done.stdout
    assert list(case) == []


def test_a_write_that_did_not_end_by_itself_with_a_named_status_stays_unknown(tmp_path):
    write = """
        echo $VALUE >>values
        mkdir $GOSSIP_NODE || exit 0
        case $GOSSIP_NODE in
            node-000) sleep 600 & exit 10 ;;
            node-001) touch writing; sleep 600; exit 10 ;;
            node-002) kill -10 $$ ;;
            node-003) exit 1 ;;
        esac
    """
    writing = ["sh", "-c", f"until [ -e writing ]; do sleep 0.05; done; echo {B}"]
    workload = {"write": ["sh", "-c", write], "read": ["cat", "values"], "not_written": [10]}
    data = {
        "nodes": 4,
        "seconds": 1,
        "workload": workload | {"timeout": 2, "stable_for": 0.1},
        "steps": [{"at": 0, "do": "kill", "nodes_from": writing}],
    }
    plan = Plan.parse(data, tmp_path)

    record = run_processes(plan, lambda _: None)

    history = record.workload.history
    assert (history.refused(), reasons(cases_of(plan, record))) == ([], [])
    assert len({write.node for write in history.unknown()}) == 4
