"""A smoke test of the benchmark of a fire beside its floor."""

import pytest

from simulations.bench import fire_floor
from simulations.local.agent import DEFAULT_COMMAND

pytestmark = pytest.mark.slow


async def test_each_number_of_clients_gets_three_costs_and_two_ratios():
    rows = await fire_floor.measure(DEFAULT_COMMAND, rounds=1, fires=32)

    cells = [[float(cell) for cell in row.strip("|").split("|")] for row in rows[2:]]
    assert [row[0] for row in cells] == [1, 32]
    assert all(len(row) == 6 and min(row) > 0 for row in cells)


def test_a_ratio_is_the_median_of_the_turns():
    costs = {"agent": [0.001, 0.004, 0.009], "release": [0.001, 0.002, 0.001], "bare": [0.001] * 3}

    assert fire_floor.row_of(1, costs) == ("1", "4.000", "1.000", "1.000", "2.00", "4.00")
