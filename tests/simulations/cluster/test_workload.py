"""A plan's workload: its checks on made-up histories, and its clients on real processes."""

import json
import pickle
import time

import pytest

from simulations.cluster.experiment import run_processes
from simulations.cluster.results.cases import cases_of, judge
from simulations.cluster.results.history import History, Read, Values, Write
from simulations.cluster.results.live import result_lines
from simulations.cluster.results.outcomes import ProgramRun, Verdict
from simulations.cluster.results.record import Record
from simulations.cluster.results.report import record_document
from simulations.cluster.results.set_checks import FinalReads, check
from simulations.cluster.results.story import lanes
from simulations.cluster.results.workload import warnings_of, workload_lines
from simulations.cluster.workload.agreement import Agreement
from simulations.commands.process_runs import Runs, Task
from simulations.local.lateness import Lateness
from simulations.plans.plan import Plan, PlanError
from simulations.reports.page import html

pytestmark = pytest.mark.slow

A, B = "node-000", "node-001"
COMMANDS = {"write": ["true"], "read": ["true"]}


def plan_with(**keys):
    return Plan.parse({"nodes": 2, "workload": COMMANDS | keys})


def wrote(value, at, why=""):
    return Write(A, at - 0.1, at, why, value=value)


def read(values, at, node=A):
    if values is None:
        return Read(node, at, at + 0.1, "exit status 1")
    found = Read(node, at, at + 0.1)
    found.parse("\n".join(map(str, values)).encode())
    return found


def judged(store, writes=None, reads=(), **keys):
    """Read `store(node, seconds since the heal)` until there is a verdict. The heal is at second 10."""
    plan = plan_with(**keys)
    history = History(writes or [wrote(n, n) for n in (1, 2, 3)], list(reads))
    agreement = Agreement(plan.workload, history, 10, healed_at=10)
    for now in range(10, 200):
        latest = [read(store(node, now - 10), now, node) for node in (A, B)]
        for one in latest:
            one.final = True
        history.reads += latest
        if final := agreement.add_round(latest, now + 0.1):
            break
    record = Record("processes")
    record.begin([A, B])
    record.length = now
    record.workload = check(history, final, 10)
    return record, cases_of(plan, record)


def reasons(cases):
    return [case.reason for case in cases if case.failed]


def warnings_about_a(record):
    """Return the warnings of a history in which only A wrote, without the one that says so."""
    warnings = list(warnings_of(record.workload, [A, B]))
    warnings.remove(f"No write was acknowledged on {B}.")
    return warnings


ALL = [1, 2, 3]
STORES = {
    "correct": (lambda _n, _t: ALL, [], 6),
    "loses one": (lambda _n, _t: [1, 3], ["lost"], 60),
    "loses all": (lambda _n, _t: [], ["lost"], 60),
    "drops a read value beside an unread one": (lambda _, t: [1] if t else [1, 2], ["lost"], 7),
    "agrees before a write shows": (lambda _, t: ALL if t >= 4 else [1, 3], [], 10),
    "flushes its queue late": (lambda _, t: ALL if t >= 12 else [1], [], 18),
    "fails over late": (lambda _, t: [1] if t >= 4 else ALL, ["lost"], 10),
    "is down while it fails over": (lambda _, t: ALL if t < 2 else None if t < 20 else [1], ["lost"], 26),
    "catches up just in time": (lambda n, t: ALL if n == A or t >= 59 else [], [], 65),
    "stays split": (lambda n, _: [1, 2] if n == A else [1, 3], ["never agree"], 60),
    "invents": (lambda _n, _t: [*ALL, 77], ["never written"], 6),
    "fails every third read": (lambda _, t: ALL if t % 3 else None, [], 7),
    "a silent node may have it": (lambda n, _: [1, 3] if n == A else None, ["undecided"], 60),
    "dies after one answer": (lambda _, t: None if t else ALL, ["undecided"], 60),
    "keeps changing": (lambda _, t: ALL if t % 2 else [1], ["undecided"], 60),
    "prints an error": (lambda _n, _t: ["LOADING"], ["undecided"], 15),
}  # fmt: skip


@pytest.mark.parametrize(("store", "failures", "seconds"), STORES.values(), ids=STORES)
def test_verdict_and_the_time_that_it_takes(store, failures, seconds):
    record, cases = judged(store)

    assert (reasons(cases), record.length - 10) == (failures, seconds)


@pytest.mark.parametrize("values", [[1], [1, 2]])
def test_an_unknown_write_may_or_may_not_appear(values):
    writes = [wrote(1, 1), wrote(2, 2, "timeout")]
    _, cases = judged(lambda *_: values, writes, [read([1], 3)], forbid=["stale"])

    assert {case.result for case in cases} == {"passed"}


def test_nothing_passes_without_an_acknowledged_write():
    _, cases = judged(lambda *_: [], [wrote(1, 1, "exit status 7")])

    assert {case.result for case in cases} == {"skipped", "error"}
    assert "exit status 7" in cases[-1].message


@pytest.mark.parametrize(
    ("early", "forbid", "failures"),
    [
        (read([1], 1.95), ["stale"], []),  # it began before the acknowledgement, and ended after
        (read([1], 2.01), ["stale"], ["stale"]),
        (read(None, 2.01), ["stale"], ["undecided"]),
        (read([1, 1], 2.01), [], []),
        (read([1, 1], 2.01), ["duplicate"], ["duplicate"]),
        (read([1, 2], 1.85), [], []),
        (read([1, 2], 1.5), [], ["never written"]),
    ],
)
def test_reads_during_the_run(early, forbid, failures):
    _, cases = judged(lambda *_: ALL, reads=[early], forbid=forbid)

    assert reasons(cases) == failures


def test_a_lost_write_makes_no_read_stale():
    assert reasons(judged(lambda *_: [1, 3], forbid=["stale"])[1]) == ["lost"]


@pytest.mark.parametrize(
    ("printed", "values"),
    [
        (b"", []),
        (b"\xef\xbb\xbf2\r\n\r\n  01\t\n\n-4", [-4, 1, 2]),
        (b"1\n(1 row)\n", None),
        (b"1 2", None),
        (b"1_0", None),
        (b"\xff\x00", None),
        pytest.param(b"1" * 5000, None, id="no line ends"),
    ],
)
def test_output_of_a_read(printed, values):
    found = Read(A, 0, 1)

    found.parse(printed)

    assert (list(found.values) if found.ok else None) == values


def test_short_reads_of_100_000_writes_are_checked_in_linear_time():
    writes = [wrote(n, n) for n in range(1, 100_001)]
    last = Read(A, 2e5, 2e5, values=Values(((2, 100_000),)))
    history = History(writes, [*[read([2], 1e5)] * 20_000, last])
    before = time.process_time()

    found = check(history, FinalReads([last], stable=True), 1e5)

    assert (len(found.lost), len(found.stale)) == (1, 20_000)
    assert time.process_time() - before < 10  # comparing every pair takes minutes


def test_the_result_comes_first_and_our_agents_last():
    record, cases = judged(lambda *_: [3])
    record.files = ["lost.txt"]
    record.warnings = ["The machine was busy."]
    record.did(1, 2, "partition", [A])
    record.did(2, 3, "partition", [B])
    plan = plan_with()
    cases = cases_of(plan, record)
    result = (
        "2 of 3 acknowledged writes were lost, all made on node-000 from 1.0 to 2.0 s: lost.txt"
    )

    terminal = "\n".join(result_lines(record, plan, cases))
    lines = record_document(plan, record, "again", cases).lines
    story = lanes(record, "")

    assert terminal.lstrip().startswith(result)
    for text, file in (
        (terminal, "lost.txt"),
        ("\n".join(lines), "[`lost.txt`](./lost.txt)"),
        (html(lines, {}), '<a href="./lost.txt">'),
    ):
        parts = [
            result.replace("lost.txt", file),
            "was at least 7.0 s, from 3.0 to 10.0 s",
            "was busy",
            "partition",
            "on our agents",
        ]
        assert sorted(parts, key=text.index) == parts
        assert "all agreed" not in text
    assert cases[0].moments == [(1, A), (2, A)]
    assert [step.what for step in story.plan] == [f"partition {A}", f"partition {B}"]
    assert story.lanes[0].ticks == {"lost": [1, 2], "kept": [3]}
    assert story.lanes[-1].name == f"our agent on {B}"


def test_the_report_shows_the_output_of_a_check_that_passed():
    plan = Plan.parse({"steps": [{"at": 0, "do": "run", "nodes": A, "command": ["true"]}]})
    record = Record("processes")
    record.runs = [ProgramRun("app", A, 0)]
    record.verdicts = [Verdict(0, A, 0, 1, met=True, output="139 rows\n")]

    assert "    139 rows" in record_document(plan, record, "again").lines


@pytest.mark.parametrize(
    ("keys", "seconds"),
    [
        ({}, 10),
        ({"chaos": {"until": 20}}, 23),
        ({"chaos": {"until": "2m"}}, 123),
        ({"chaos": {}}, 60),
        ({"chaos": {"until": 20}, "seconds": 40}, 40),
        ({"steps": [{"at": 5, "do": "partition", "nodes": A, "seconds": 8}]}, 16),
    ],
)
def test_a_workload_ends_soon_after_the_last_fault(keys, seconds):
    plan = Plan.parse({"workload": COMMANDS} | keys)

    assert plan.seconds == seconds
    assert Plan.parse(plan.to_dict()) == plan


@pytest.mark.parametrize(
    "keys", [{"read": ["./absent"]}, {"write": ["./absent"]}, {"stable_for": 0}, {"raet": 1}]
)
def test_a_mistake_is_refused_before_anything_starts(keys):
    with pytest.raises(PlanError, match=f"workload.*{next(iter(keys))}"):
        run_processes(plan_with(**keys), pytest.fail)


@pytest.mark.parametrize(("why", "is_named"), [("exit status 1", True), ("", False)])
def test_a_node_that_never_wrote_again_is_named(why, is_named):
    writes = [Write(B, 0, 1, "", value=1), Write(B, 8, 9, why, value=2), wrote(3, 9)]
    record, _ = judged(lambda _n, _t: ALL, writes)

    warnings = " ".join(warnings_of(record.workload, [A, B]))
    assert (f"last write failed on {B}," in warnings) == is_named


@pytest.mark.parametrize("shown", [[1], ALL])
def test_a_loss_says_how_long_it_was_waited_for(shown):
    record, cases = judged(lambda _n, _t: [], reads=[read(shown, 5)])
    record.workload.stable_for = 2

    assert (
        f"{len(shown)} of the lost writes had been read, and stayed away for all 2 s of "
        "workload.stable_for"
    ) in workload_lines(record.workload, cases)


@pytest.mark.parametrize(
    ("shown", "final"),
    [
        pytest.param(ALL, [], id="it came back empty"),
        pytest.param([1], [], id="others were never read"),
        pytest.param(ALL, [1], id="it has loaded older data"),
    ],
)
def test_a_write_that_was_read_and_is_gone_is_not_doubted(shown, final):
    record, cases = judged(lambda _n, _t: final, reads=[read(shown, 5)])

    assert reasons(cases) == ["lost"]
    assert warnings_about_a(record) == []


def test_a_loss_that_no_read_showed_may_be_late():
    record, _ = judged(lambda _n, _t: [1], reads=[read([1], 5)])

    [warning] = warnings_about_a(record)

    assert "raise workload.agree_within" in warning


def test_a_failed_write_after_an_acknowledged_one_does_not_deny_the_recovery():
    writes = [wrote(1, 1), wrote(2, 10.5), wrote(3, 11, "conflict")]
    record, _ = judged(lambda _n, _t: [1, 2], writes, [read([1], 5)])
    record.workload.recovered = {A}

    assert warnings_about_a(record) == []


@pytest.mark.parametrize(("shown", "is_doubted"), [(ALL, False), ([1], True)])
def test_a_busy_machine_does_not_excuse_a_proven_loss(shown, is_doubted, tmp_path, monkeypatch):
    monkeypatch.setattr(Lateness, "warning", lambda *_: "too busy")
    passed, _ = judged(lambda _n, _t: ALL)
    failed, _ = judged(lambda _n, _t: [1], reads=[read(shown, 5)])
    records = iter([passed, failed])

    with Runs(lambda *_, **_options: next(records), 1, tmp_path, lambda _line: None) as runs:
        for seed in (1, 2):
            run = runs.run_seed(iter([Task(plan_with(), seed)]), tmp_path, seed, 2)

    assert [*run.record.warnings, *runs.warnings_beside(run)] == ["too busy"] * is_doubted


def test_clients_find_a_loss_on_processes(tmp_path):
    write = """
        case $GOSSIP_NODE in node-002) mkdir $GOSSIP_NODE || exit; exec sleep 600; esac
        [ $GOSSIP_NODE = node-001 ] && mkdir once 2>/dev/null && echo $VALUE >dropped && exit
        echo $VALUE >>values
    """
    megabytes = "echo a warning >&2; printf '%3000000s\\r\\n' ''; cat values"
    workload = {"write": ["sh", "-c", write], "read": ["sh", "-c", megabytes]}
    data = {
        "nodes": 4,
        "seconds": 2,
        "programs": [{"name": "app", "command": ["sh", "-c", "echo hello; exec sleep 600"]}],
        "workload": workload | {"timeout": 60, "stable_for": 0.1, "agree_within": 10},
        "steps": [
            {"at": 1, "do": "kill", "nodes": "node-002"},
            {"at": 1, "do": "pause", "nodes": "node-003", "seconds": 60},
            {"at": 1, "do": "expect", "nodes": A, "within": 60, "command": ["sh", "-c", "grep -q 'was stopped' out/history.jsonl && test -s dropped -a -s values"]},
        ],
    }  # fmt: skip
    plan = Plan.parse(data, tmp_path)

    record = run_processes(plan, lambda _: None, logs=tmp_path / "out")

    record = pickle.loads(pickle.dumps(record))  # noqa: S301 - our own
    cases = judge(plan, record)
    assert reasons(cases) == ["lost"]
    assert [excerpt.title.split()[0] for excerpt in cases[0].excerpts] == ["node-001.app.log"]
    dropped = (tmp_path / "dropped").read_text().strip()
    assert (tmp_path / "out/lost.txt").read_text().split()[:-1] == [dropped, B]
    lines = map(json.loads, (tmp_path / "out/history.jsonl").read_text().splitlines())
    unknown = {(line["node"], line.get("why")) for line in lines if line["op"] == "write"}
    assert ("node-002", "its node was stopped") in unknown
    assert {"history.jsonl", "lost.txt"} <= set(record.files)
    assert any("final reads left out node-002," in warning for warning in record.warnings)


def test_a_write_is_paused_with_its_node_for_longer_than_its_timeout(tmp_path):
    write = "echo $$ >pid; until [ -e go ]; do sleep 0.05; done; echo $VALUE >>values"
    writing = f"until [ -s pid ]; do sleep 0.05; done; echo {A}"
    is_stopped = "grep -q '^State:.[TD]' /proc/$(cat pid)/status && touch go"
    workload = {"write": ["sh", "-c", write], "read": ["cat", "values"], "nodes": A}
    data = {
        "nodes": 2,
        "workload": workload | {"timeout": 8, "stable_for": 0.1},
        "steps": [
            {"at": 0, "do": "pause", "seconds": 9, "nodes_from": ["sh", "-c", writing]},
            {"at": 1, "do": "expect", "nodes": B, "within": 60, "command": ["sh", "-c", is_stopped]},
        ],
    }  # fmt: skip
    plan = Plan.parse(data, tmp_path)

    record = run_processes(plan, lambda _: None)

    first = record.workload.history.writes[0]
    assert (first.why, first.end - first.start > 8) == ("", True)
    assert reasons(cases_of(plan, record)) == []


def test_an_aimed_kill_of_a_program_can_be_undone_and_damage_misses_it():
    is_back = ["sh", "-c", "[ $(wc -l <$GOSSIP_FOLDER/starts) = 2 ]"]
    started = f"until [ -s $GOSSIP_FOLDER/starts ]; do sleep 0.05; done; echo {B}"
    data = {
        "nodes": 2,
        "seconds": 1,
        "programs": [{"name": "db", "command": ["sh", "-c", "echo >>$GOSSIP_FOLDER/starts; exec sleep 600"]}],
        "steps": [
            {"at": 0, "do": "kill", "program": "db", "run_on": B, "nodes_from": ["sh", "-c", f"sleep 1; {started}"]},
            {"at": 0.1, "do": "restart", "program": "db", "nodes": "dead:1"},
            {"at": 0.2, "do": "disk_damage", "nodes": B},
            {"at": 0.3, "do": "expect", "nodes": B, "within": 30, "command": is_back},
        ],
    }  # fmt: skip
    plan = Plan.parse(data)

    record = run_processes(plan, lambda _: None)

    assert reasons(cases_of(plan, record)) == []
    assert sorted(run.node for run in record.runs) == [A, B, B]
    assert any("damaged only the agent's snapshot" in warning for warning in record.warnings)


def test_writes_that_time_out_leave_the_run_undecided():
    workload = COMMANDS | {"write": ["sleep", "600"], "timeout": 0.1, "agree_within": 0.1}
    plan = Plan.parse({"nodes": 1, "seconds": 1, "workload": workload})

    case = cases_of(plan, run_processes(plan, lambda _: None))[-1]

    assert case.result == "error"
    assert "was acknowledged (the last: still running after 0.1 s)" in case.message


def test_neither_a_write_nor_an_aimed_fault_is_cut_short(tmp_path):
    write = ["sh", "-c", "(sleep 0.3; echo $VALUE >>values) &"]
    workload = {"write": write, "read": ["cat", "values"], "timeout": 60, "stable_for": 0.1}
    late = {"at": 0, "do": "pause", "seconds": 1, "nodes_from": ["sh", "-c", f"sleep 2; echo {B}"]}
    plan = Plan.parse({"nodes": 2, "seconds": 1, "workload": workload, "steps": [late]}, tmp_path)

    record = run_processes(plan, lambda _: None)

    record.end_faults(plan.seconds)
    assert reasons(cases_of(plan, record)) == []
    assert record.deeds[0].until - record.deeds[0].at == pytest.approx(1, abs=0.5)
