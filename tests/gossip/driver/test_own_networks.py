"""Networks with NAT (R-08), link-local addresses (R-35) or no default route."""

from __future__ import annotations

from tests.support.own_network import run_in_own_network


def test_r08_a_pool_lives_behind_a_nat_that_renumbers_source_ports() -> None:
    run_in_own_network("nat", "tests/gossip/driver/nat_cases.py", within=110)


def test_r35_a_pool_lives_on_link_local_addresses() -> None:
    run_in_own_network("link", "tests/gossip/driver/link_cases.py", within=110)


def test_a_node_announces_the_address_of_its_interfaces() -> None:
    run_in_own_network("hosts", "tests/gossip/driver/interface_cases.py", within=110)
