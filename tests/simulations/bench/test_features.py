"""The benchmark of features runs and orders its rows; times are never judged."""

import re
import subprocess
from unittest.mock import Mock

import pytest

from simulations.bench.features.__main__ import SUBJECTS, notes, parse
from simulations.bench.features.gaps import Job, Row, table, worst_first
from simulations.bench.features.trial import Trial
from simulations.local.python import python_module
from tests.support.prerequisites import require, require_namespaces


def row(name, job, **costs):
    """Each keyword is a system, with its costs at both sizes."""
    both = {(system, 1): small for system, (small, _) in costs.items()}
    both |= {(system, 10): large for system, (_, large) in costs.items()}
    return Row(name, job, both)


def test_the_gap_is_the_worse_of_the_excess_growth_and_the_ratio_to_consul():
    rows = [
        row("linear", Job.LINEAR, agent=(1, 5), release=(0.1, 0.1)),
        row("dear", Job.LINEAR, agent=(4, 10), consul=(1, 10)),
        row("grows", Job.CONSTANT, agent=(1, 5), consul=(1, 5)),
        row("quadratic", Job.LINEAR, agent=(1, 100)),
    ]

    gaps = [(one.name, one.gap) for one in worst_first(rows)]

    assert gaps == [("quadratic", 10), ("grows", 5), ("dear", 4), ("linear", 0.5)]
    assert [line.split()[0] for line in table(rows).splitlines()[1:]] == [name for name, _ in gaps]


@pytest.mark.parametrize("arguments", ["-subjects other", "-scale 2", "-rounds 0"])
def test_bad_options_are_rejected(arguments):
    with pytest.raises(SystemExit, match="2"):
        parse(arguments.split())


@pytest.mark.parametrize(("extra", "waits"), [(0, 1), (1, 2), (20, 3)])
async def test_a_trial_waits_for_the_work_that_follows_an_answer(extra, waits):
    trial = Trial(Mock(), "etcd", "agent", 1, Mock(), Mock(), Mock(), extra_settles=extra)
    cpu = Mock(side_effect=[0, 1, 1, 2, 2, 2])  # busy during two waits
    await trial.settle(cpu)
    assert cpu.call_count == 2 * waits


def test_a_comparison_of_unlike_work_has_a_note():
    subjects = "-subjects=acl,etcd,dc"
    assert [note.partition(":")[0] for note in notes(parse([subjects]))] == ["etcd", "dc"]
    assert notes(parse([subjects, "-alone"])) == []


@pytest.mark.system
@pytest.mark.timeout(240)
def test_every_subject_is_measured_and_the_worst_gap_comes_first():
    require_namespaces()
    require("etcd")
    arguments = ["-alone", "-scale=0.01", "-rounds=1", "-seconds=0.001"]
    command = [*python_module("simulations.bench.features"), *arguments]

    result = subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)

    assert result.returncode == 0, result.stderr
    rows = [re.split(" {2,}", line) for line in result.stdout.splitlines()[1:]]
    gaps = [float(gap) for _, gap, *_ in rows]
    assert gaps == sorted(gaps, reverse=True)
    assert {name.partition(":")[0] for name, *_ in rows} == set(SUBJECTS)
