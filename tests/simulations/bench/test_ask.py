"""The bench of calls: both servers echo in every case."""

import pytest

from simulations.bench.ask import CASES, main


@pytest.mark.slow
def test_each_case_has_both_rates(capsys):
    assert main(["-seconds", "0", "-trials", "1"]) == 0

    rows = [line.split() for line in capsys.readouterr().out.splitlines()[1:]]
    assert [(int(row[0]), int(row[1])) for row in rows] == list(CASES)
    assert all(row[-1] in {"met", "missed"} for row in rows)
