"""Short campaigns for G-1, G-2 and G-5. `python -m simulations` runs longer ones."""

import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
import sys
lazy from pathlib import Path

import pytest

from gossip.swim.probe import Prober
from simulations.__main__ import main
from simulations.campaign.campaign import COVERAGE, plan_of, run_seed, uncovered
from simulations.selftest.planted import PLANTED, Planted, hunt
from simulations.world.network import Weather
from simulations.world.world import World
from tests import ROOT
from tests.support.effort import sample
from tests.support.shared import once

pytestmark = pytest.mark.slow

MINUTES = 5.0
LARGE = 32
LARGE_MINUTES = sample(1.0, nightly=MINUTES)
"""A pool of `LARGE` members or more costs as much as many of the others."""
RARE = {
    "name_conflicts",
    "disk_writes_failed",
    "segments_cut",
    "streams_timed_out",
    "returns_unconfirmed",
}
"""Faults that twenty seeds may miss. A full campaign must cover them."""
ABSENT = {
    80: {"forced_during_absence", "left_and_returned_after_failure", "failures_ended_elsewhere"}
}
"""Faults that one batch of seeds lacks, by its first seed. The other batches must have them."""
BATCHES = {first: range(first, first + 20) for first in sample((0,), nightly=(0, 80, 160))}


@pytest.fixture
def result_of(tmp_path_factory):
    """Run a seed, unless any worker has done that."""

    def run(seed):
        is_large = plan_of(seed, MINUTES)[0].nodes >= LARGE
        return run_seed(seed, LARGE_MINUTES if is_large else MINUTES)

    return lambda seed: once(tmp_path_factory, f"pool-{seed}", lambda: run(seed))


@pytest.mark.search(seed=[0, 1, 3, 6, 8, 10, 11])
@pytest.mark.any_seed
@pytest.mark.timeout(600)  # for the largest pool, on a slow core that three workers share
@pytest.mark.parametrize("seed", [seed for seeds in BATCHES.values() for seed in seeds])
def test_g01_a_pool_keeps_every_invariant_and_recovers_from_faults(seed, result_of):
    result = result_of(seed)

    assert not result.violations, "\n".join([result.replay, *result.violations[:3], *result.trace])


@pytest.mark.search
@pytest.mark.gathers
@pytest.mark.timeout(900)  # alone, it runs all its seeds
@pytest.mark.parametrize("first", BATCHES)
def test_g01_twenty_pools_meet_every_fault(first, result_of):
    # Backwards, to meet a worker that is still going through the test above.
    results = [result_of(seed) for seed in reversed(BATCHES[first])]

    assert set(uncovered(results)) <= RARE | ABSENT.get(first, set()), "a fault never happened"
    assert any({"E2", "L1", "L3", "L4", "L5", "L7", "L8", "L9"} <= r.times.keys() for r in results)


@pytest.mark.search(seed=[20])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", [20, 21, 22, 23])
def test_g01_a_pool_keeps_every_invariant_for_a_minute(seed):
    result = run_seed(seed, 1.0)

    assert result.violations == [], result.replay
    assert result.node_seconds > 60


@pytest.mark.parametrize("bug", PLANTED, ids=lambda bug: bug.name)
def test_g02_every_planted_bug_is_caught(bug: Planted) -> None:
    seeds, violation = hunt(bug, seeds=10)

    assert seeds, f"nobody saw that {bug.name}"
    assert violation.split()[0] == bug.caught_by


def test_g02_there_are_bugs_for_every_invariant_that_is_checked() -> None:
    caught = {bug.caught_by for bug in PLANTED}

    assert len(PLANTED) >= 30
    assert caught >= {f"S{n}" for n in (*range(1, 19), 20)} | {f"L{n}" for n in range(1, 10)}
    assert caught >= {f"E{n}" for n in (*range(1, 9), 14)}  # the others: test_deployments.py


@pytest.mark.search(count=[3])
@pytest.mark.parametrize("count", [3, 20])
@pytest.mark.timeout(480)  # three runs of the seeds
def test_g05_seeds_give_the_same_traces_in_every_process(count: int) -> None:
    seeds = [seed for seed in range(30) if plan_of(seed, 0.5)[0].nodes <= 8][:count]
    code = (
        "from simulations.campaign.campaign import run_seed\n"
        f"print(*(run_seed(seed, 0.5).digest for seed in {seeds}))"
    )
    here = [run_seed(seed, 0.5).digest for seed in seeds]

    for hash_seed in ("1", "4242"):
        answer = subprocess.run(
            [sys.executable, "-c", code],
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
            cwd=ROOT, capture_output=True, text=True, timeout=200, check=True,
        )  # fmt: skip
        assert answer.stdout.split() == here, hash_seed
    assert len(set(here)) == len(seeds) == count


def test_adding_loss_does_not_change_other_packet_delays() -> None:
    def arrivals(weather: Weather) -> list[tuple[float, ...]]:
        world = World(5, weather=weather)
        one, two = world.add("one"), world.add("two")
        return [tuple(world.network.arrivals(one, two)) for _ in range(200)]

    calm, lossy = arrivals(Weather()), arrivals(Weather(loss=0.3))

    assert 100 < sum(bool(times) for times in lossy) < 180
    assert all(after in {before, ()} for before, after in zip(calm, lossy, strict=True))


# The command


def test_a_campaign_reports_and_ends_with_status_0(capsys: pytest.CaptureFixture[str]) -> None:
    status = main(["campaign", "--replay", "3", "--minutes", "0.5"])

    output = capsys.readouterr().out
    assert status == 0
    assert "node hours" in output
    assert re.search(r"^L1 a dead member is failed everywhere +1 ", output, re.MULTILINE)
    assert "trace " in output


def test_a_short_campaign_succeeds_and_says_in_words_what_it_did_not_cover(
    capsys: pytest.CaptureFixture[str],
) -> None:
    status = main(["campaign", "--seeds", "1", "--minutes", "0.2", "--jobs", "1"])

    output = capsys.readouterr().out
    assert status == 0
    assert "Too short to cover everything" in output
    assert "  packets were lost\n" in output
    assert "packets_lost" not in output


def test_a_campaign_long_enough_for_every_fault_fails_when_one_never_happened(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("simulations.commands.campaign.COMPLETE_MINUTES", 0.2)

    status = main(["campaign", "--seeds", "1", "--minutes", "0.2", "--jobs", "1"])

    assert status == 1
    assert "FAILED: in a campaign of this length" in capsys.readouterr().out


def test_ctrl_c_stops_a_parallel_campaign_and_skips_pending_seeds() -> None:
    terminal, other_end = os.openpty()  # progress appears sooner on a terminal
    process = subprocess.Popen(
        [sys.executable, "-m", "simulations", "campaign", "--seeds", "400", "--jobs", "2"],
        cwd=ROOT, stdout=subprocess.DEVNULL, stderr=other_end, start_new_session=True,
    )  # fmt: skip
    os.close(other_end)
    with os.fdopen(terminal, "rb", buffering=0) as told, process:
        try:
            text = b""
            while b"/400 seeds, 0 failed" not in text:
                text += told.read(1000)
            os.killpg(process.pid, signal.SIGINT)  # as a terminal does
            assert process.wait(20) == 130
            assert told.read(1000).endswith(b"\r\nInterrupted.\r\n")
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def test_sigterm_ends_the_workers_too() -> None:
    terminal, other_end = os.openpty()
    process = subprocess.Popen(
        [sys.executable, "-m", "simulations", "campaign", "--seeds", "400", "--jobs", "2"],
        cwd=ROOT, stdout=subprocess.DEVNULL, stderr=other_end, start_new_session=True,
    )  # fmt: skip
    os.close(other_end)
    with os.fdopen(terminal, "rb", buffering=0) as told, process:
        try:
            text = b""
            while b"/400 seeds, 0 failed" not in text:
                text += told.read(1000)
            process.terminate()  # like `timeout`, signal only the parent
            assert process.wait(20) == 130
            with pytest.raises(ProcessLookupError):
                os.killpg(process.pid, 0)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def test_a_failing_seed_tells_how_to_replay_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_args: object) -> None:
        raise KeyError("planted")

    monkeypatch.setattr(Prober, "handle_ack", broken)

    status = main(["campaign", "--replay", "3", "--minutes", "0.5", "--out", str(tmp_path)])

    output = capsys.readouterr().out
    assert status == 1
    assert "S20" in output
    assert "KeyError: 'planted'" in output
    assert "ackResp" in output, "the trace before it says what the packets were"
    assert "replay: gossip simulate campaign --replay 3 --minutes 0.5" in output
    assert "Seed 3 breaks S20. It fails without any random step." in output
    assert f"Repeat it with: gossip simulate run {tmp_path}/smallest.toml --seed 3" in output
    assert main(["run", str(tmp_path / "smallest.toml"), "--seed", "3"]) == 1


def test_replay_command_reproduces_a_plan_file_failure(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_args: object) -> None:
        raise KeyError("planted")

    monkeypatch.setattr(Prober, "handle_ack", broken)
    path = tmp_path / "my plan.json"
    path.write_text('{"nodes": 3, "seconds": 10}')
    assert main(["run", str(path), "--seed", "7"]) == 1
    output = capsys.readouterr().out
    (replay,) = (line for line in output.splitlines() if line.strip().startswith("replay: "))

    start, *arguments = shlex.split(replay.partition("replay: gossip ")[2])

    assert start == "simulate"
    assert main(arguments) == 1
    assert capsys.readouterr().out == output


def test_single_run_reports_progress() -> None:
    told: list[str] = []

    run_seed(3, 0.2, on_progress=told.append)

    assert told == [*(f"second {n} of 12" for n in range(12)), "waiting for calm"]


def test_a_seed_is_replayed_at_exactly_its_length() -> None:
    minutes = 0.2 + 1 / 30
    replay = run_seed(3, minutes).replay

    assert float(replay.rpartition(" ")[2]) == minutes


def test_a_campaign_as_json(capsys: pytest.CaptureFixture[str]) -> None:
    main(["campaign", "--seeds", "2", "--minutes", "0.2", "--jobs", "2", "--json"])

    report = json.loads(capsys.readouterr().out)
    assert [result["seed"] for result in report["results"]] == [0, 1]
    assert set(report["missing"]) <= set(COVERAGE)


def test_the_plan_of_a_seed_runs_from_a_file(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["plan", "3", "--minutes", "0.5"]) == 0
    path = tmp_path / "plan.json"
    path.write_text(capsys.readouterr().out)

    status = main(["run", str(path), "--seed", "3", "--json"])

    report = json.loads(capsys.readouterr().out)
    assert status == 0
    assert report["results"][0]["digest"] == run_seed(3, 0.5).digest


def test_a_plan_that_cannot_be_read_is_an_error_and_no_traceback(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    status = main(["run", str(tmp_path / "none.toml")])

    assert status == 2
    assert "cannot be read" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["campaign", "--seeds", "0"], "'0' is not a whole number of at least 1"),
        (["campaign", "--seeds", "1.5"], "'1.5' is not a whole number of at least 1"),
        (["campaign", "--minutes", "0"], "'0' is not a number between 0.2 and 1,440"),
        (["campaign", "--minutes", "x"], "'x' is not a number between 0.2 and 1,440"),
        (["scale", "--seconds", "nan"], "'nan' is not a number between 0.1 and 86,400"),
        (["scale", "--nodes", "2"], "'2' is not a whole number between 3 and 100,000"),
        (["scale", "x"], "unrecognized arguments: x"),
        ([], "required: COMMAND"),
    ],
)
def test_bad_usage_says_what_is_wrong_and_ends_with_status_2(
    arguments: list[str], said: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as caught:
        main(arguments)

    assert caught.value.code == 2
    assert said in capsys.readouterr().err


def test_scale_prints_its_figures(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["scale", "--nodes", "30", "--seconds", "0.5", "--idle"]) == 0

    assert "idle node-seconds per CPU second" in capsys.readouterr().out


def test_scale_says_what_died_beside_its_figures(capsys):
    assert main(["scale", "--nodes", "3", "--seconds", "0.1", "--json"]) == 0

    printed = capsys.readouterr()
    assert "one dead member failed everywhere, virtual s" in json.loads(printed.out)
    assert "was a killed process" in printed.err


def test_scale_works_with_a_coarse_cpu_clock(monkeypatch, capsys):
    monkeypatch.setattr("simulations.experiments.scenarios.support.scale.process_time", lambda: 1.0)

    assert main(["scale", "--nodes", "3", "--seconds", "0.1", "--idle", "--json"]) == 0

    figures = json.loads(capsys.readouterr().out)
    assert figures["idle node-seconds per CPU second"] > 0
