"""Outgoing connections in a network with two links."""

import pytest

from tests.support.own_network import run_in_own_network


@pytest.mark.system
def test_a_link_local_address_keeps_its_zone():
    run_in_own_network("empty", "tests/agent/net/zone_cases.py", within=100)
