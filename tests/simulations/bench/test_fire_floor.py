"""A smoke test of the benchmark of a fire beside its floor."""

import pytest

from simulations.bench import fire_floor
from simulations.local.agent import DEFAULT_COMMAND


@pytest.mark.slow
async def test_each_number_of_clients_gets_three_costs_and_two_ratios():
    rows = await fire_floor.measure(DEFAULT_COMMAND, rounds=1, fires=32)

    cells = [[float(cell) for cell in row.strip("|").split("|")] for row in rows[2:]]
    assert [row[0] for row in cells] == [1, 32]
    for _, agent, release, bare, to_release, to_bare in cells:
        assert [to_release, to_bare] == pytest.approx([agent / release, agent / bare], rel=0.05)
