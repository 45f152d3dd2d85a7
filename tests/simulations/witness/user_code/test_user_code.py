"""No generated plan passes although the user's code fails. Further seeds: see `__main__`."""

import pytest

from tests.simulations.witness.test_search import product_imports
from tests.simulations.witness.user_code.__main__ import COMMAND
from tests.simulations.witness.user_code.draw import CIRCUMSTANCES, HARMLESS, SUSPECTS, draw
from tests.simulations.witness.user_code.search import check

pytestmark = pytest.mark.slow

SEEDS = range(len(SUSPECTS) * len(CIRCUMSTANCES))


@pytest.mark.search(seed=[0, 1, 3, 48])
@pytest.mark.timeout(300)
@pytest.mark.parametrize("seed", SEEDS)
def test_the_verdict_equals_the_witness(seed, tally):
    findings = check(seed)

    assert not findings.differences, f"write the plan with: {COMMAND} {seed} --write DIR"
    tally("verdicts on the user's code compared with the witness", findings.counts)


def test_each_suspect_meets_each_circumstance_and_each_harmless_part_is_drawn():
    scenarios = [draw(seed) for seed in SEEDS]

    suspects = {(one.parts[0].kind, one.parts[0].behaviour, one.circumstance) for one in scenarios}
    others = {(part.kind, part.behaviour) for one in scenarios for part in one.parts[1:]}
    assert suspects == {(*suspect, when) for suspect in SUSPECTS for when in CIRCUMSTANCES}
    assert others == set(HARMLESS)


def test_the_judge_shares_no_code_with_the_product():
    assert not product_imports("user_code.judge")
