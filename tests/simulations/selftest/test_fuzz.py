"""A short fuzzing run for G-3. ``python -m simulations fuzz`` runs longer ones."""

import json
import os
import time
from random import Random
lazy from collections.abc import Callable

import pytest

from agent.http.error_responses import HttpError
from agent.http.query import blocking, parse_parameters
from gossip.errors import WireError
from simulations.__main__ import main
from simulations.local.workers import in_processes
from simulations.selftest.fuzz import fuzzer as fuzzing
from simulations.selftest.fuzz.entries import NAMES, targets
from simulations.selftest.fuzz.fuzzer import Target, damaged, fuzz

pytestmark = pytest.mark.slow

INPUTS = 50_000
HALVES = [(INPUTS // 2, seed) for seed in (1, 2)]
"""In one piece, the costliest target takes 30 s of CPU, which is minutes beside the other workers."""
QUERIES = (
    b"index=5&wait=300ms", b"wait=1h30m&stale", b"consistent=&dc=east", b"index=18446744073709551615",
    b"name=a%2Fb%20c&node=w.*&tag=%ff", b"a=1&a=2&&=&pretty", b"index=007&wait=-1.5s", "é=ü".encode(),
)  # fmt: skip


def query(data: bytes) -> bool:
    try:
        blocking(parse_parameters(data.decode("utf-8", "surrogateescape")))
    except HttpError:
        return True
    return False


ENTRIES = [*targets(), Target("query", QUERIES, query)]


@pytest.mark.any_seed
@pytest.mark.parametrize(("inputs", "seed"), [(3_000, 1), *HALVES])
@pytest.mark.parametrize(
    "target", ENTRIES, ids=[f"f{rule}_{target.name}" for rule, target in enumerate(ENTRIES, 1)]
)
def test_g03_no_input_causes_an_exception_stall_or_memory_growth(target, inputs, seed) -> None:
    report = fuzz(target, inputs, seed)

    assert report.growth <= fuzzing.MAX_GROWTH // 2
    assert report.findings == []
    assert report.inputs == inputs
    assert inputs // 10 < report.refused < inputs, "all refused, or none: nothing was tried"


@pytest.mark.parametrize("target", ENTRIES, ids=lambda target: target.name)
def test_target_accepts_most_of_its_corpus(target: Target) -> None:
    accepted = sum(not target.feed(data) for data in target.corpus)

    assert accepted >= 0.8 * len(target.corpus)


# The fuzzer itself


def planted(feed: Callable[[bytes], bool]) -> fuzzing.Report:
    return fuzz(Target("planted", [b"a well-formed message", b"another"], feed), 5_000)


def test_exceptions_are_reported_and_stop_the_target_early() -> None:
    def fragile(data: bytes) -> bool:
        return data[3] == 0

    report = planted(fragile)

    assert len(report.findings) == fuzzing.MAX_FINDINGS
    assert report.findings[0].startswith("IndexError: ")
    assert report.inputs < 5_000


def test_a_refusal_is_no_finding() -> None:
    def strict(data: bytes) -> bool:
        raise WireError("no")

    report = planted(strict)

    assert (report.findings, report.refused) == ([], 5_000)


def test_consistently_slow_input_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fuzzing, "SLOWEST", 0.002)

    def slow_at_zero(data: bytes) -> bool:
        until = time.process_time() + 2 * fuzzing.SLOWEST
        while 0 in data and time.process_time() < until:
            pass
        return False

    report = planted(slow_at_zero)

    assert len(report.findings) == fuzzing.MAX_FINDINGS
    assert "s of CPU, more than 0.002, at " in report.findings[0]
    assert report.slowest > fuzzing.SLOWEST, "the table says how slow"


def test_memory_growth_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fuzzing, "MAX_GROWTH", -1)

    assert "grew by" in planted(lambda _data: False).findings[0]


def hoard(megabytes: int) -> tuple[int, int]:
    """Allocate memory in a fuzz target. Return the pid and the measured growth."""
    kept: list[bytes] = []

    def keep(_data: bytes) -> bool:
        kept.append(b"x" * (megabytes << 20))
        return False

    return os.getpid(), fuzz(Target("hoard", [b"one"], keep), 1).growth


def test_memory_growth_is_measured_in_a_fresh_process() -> None:
    ballast = b"x" * (150 << 20)  # getrusage would report the parent's peak in the child

    found = [result for _, result in in_processes(hoard, [100, 70], 1, fresh=True)]

    assert len(ballast) > 100 << 20
    assert len({process for process, _ in found} | {os.getpid()}) == 3
    assert all(growth > fuzzing.MAX_GROWTH for _, growth in found), found


def test_mutations_are_deterministic_and_rarely_leave_input_unchanged() -> None:
    corpus = [b"a well-formed message", b"another"]

    first, second = (
        [damaged(corpus, rng) for rng in [Random(5)] for _ in range(500)] for _ in range(2)
    )

    assert first == second
    assert len(set(first)) > 400
    assert sum(data in corpus for data in first) < 25


def test_the_command_reports_every_entry(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["fuzz", "--inputs", "200", "--jobs", "2", "--json"]) == 0

    reports = json.loads(capsys.readouterr().out)
    assert [report["target"] for report in reports] == [target.name for target in targets()]
    assert [target.name for target in targets()] == list(NAMES)
    assert all(report["inputs"] == 200 for report in reports)


def test_unknown_entry_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as caught:
        main(["fuzz", "--entry", "kitchen"])

    assert caught.value.code == 2
    assert "packet" in capsys.readouterr().err
