"""Multicast DNS, which no test may send outside a network of its own."""

import pytest

from tests.support.own_network import run_in_own_network

pytestmark = pytest.mark.interop


@pytest.mark.timeout(300)
def test_our_members_and_serf_discover_each_other(genuine_serf):
    run_in_own_network("router", "tests/interop/discover_cases.py", within=290)
