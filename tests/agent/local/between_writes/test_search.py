"""No write of a drawn story leaves the catalog in a wrong state."""

from collections import Counter

import pytest

from tests.agent.local.between_writes.draw import draw
from tests.agent.local.between_writes.play import play

pytestmark = pytest.mark.slow

SEEDS = range(200)
KINDS = {
    "Reload",
    "Register",
    "Register: replace checks",
    "Deregister",
    "Restart",
    "Rejoin",
    *(
        f"{kind}: {owner}"
        for kind in ("AddCheck", "RemoveCheck", "Update", "Maintain", "Lose", "changed check IDs")
        for owner in ("node", "service")
    ),
    "checks beyond one write",
    "operations during a write",
    "switches",
}


@pytest.mark.search(seed=[*range(25), 52])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", SEEDS)
def test_no_write_leaves_a_wrong_state(seed, tally):
    outcome = play(draw(seed))

    assert not outcome.faults, (
        f"{outcome}\nTo shrink it: python -m tests.agent.local.between_writes {seed} {seed}"
    )
    tally("the catalog between writes", outcome.counts)


def test_the_first_seeds_draw_each_kind_of_operation():
    counts = sum((play(draw(seed)).counts for seed in SEEDS[:25]), Counter())

    assert {kind for kind in KINDS if counts[kind] < 3} == set()


def test_a_seed_repeats_its_writes():
    assert play(draw(1)).trace == play(draw(1)).trace
