"""Multicast DNS, which no test may send outside a network of its own."""

import pytest

from tests.support.own_network import run_in_own_network

pytestmark = pytest.mark.interop


@pytest.mark.timeout(300)
def test_our_members_and_serf_discover_each_other(genuine_serf):
    run_in_own_network("router", "tests/interop/discover_cases.py", within=290)


def test_zeroconf_lets_us_suppress_its_multicast_responses():
    """This case needs no Serf."""
    case = "test_no_answer_is_multicast_where_a_serf_of_another_pool_would_join_it"
    run_in_own_network("router", f"tests/interop/discover_cases.py::{case}", within=100)
