"""Agents on IPv6 and on both address families (R-35). They listen on all interfaces."""

import pytest

from tests.support.own_network import run_in_own_network


@pytest.mark.system
@pytest.mark.timeout(300)
def test_r35_h10_agents_serve_both_families() -> None:
    run_in_own_network("empty", "tests/agent/http/ipv6_cases.py", within=290)
