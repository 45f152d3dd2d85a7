"""What a real kernel does with our connections while their path is cut."""

import pytest

from tests.support.own_network import run_in_own_network
from tests.support.prerequisites import require_program


@pytest.mark.system
@pytest.mark.timeout(200)
def test_connections_through_a_cut():
    require_program("ss")
    run_in_own_network("router", "tests/agent/forward/cut_cases.py", within=180)
