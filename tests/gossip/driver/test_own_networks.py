"""Networks with NAT (R-08), link-local addresses (R-35), no default route or only loopback."""

import pytest

from tests.support.own_network import run_in_own_network
from tests.support.prerequisites import require_machines, require_program, require_tun

pytestmark = pytest.mark.system


def test_r08_a_pool_lives_behind_a_nat_that_renumbers_source_ports() -> None:
    run_in_own_network("nat", "tests/gossip/driver/nat_cases.py", within=110)


def test_r35_a_pool_lives_on_link_local_addresses() -> None:
    run_in_own_network("link", "tests/gossip/driver/link_cases.py", within=110)


def test_a_node_announces_the_address_of_its_interfaces() -> None:
    run_in_own_network("hosts", "tests/gossip/driver/interface_cases.py", within=110)


@pytest.mark.timeout(300)
def test_r04_r35_a_pool_lives_on_both_families() -> None:
    run_in_own_network("empty", "tests/gossip/driver/family_cases.py", within=290)


def test_h1_h3_h11_bad_addresses_do_not_harm_the_socket() -> None:
    run_in_own_network("empty", "tests/gossip/driver/bad_address_cases.py", within=110)


def test_packets_that_the_local_firewall_or_a_route_refuses_are_counted() -> None:
    require_machines()  # for nftables
    run_in_own_network("empty", "tests/gossip/driver/blocked_send_cases.py", within=110)


def test_packets_for_dead_neighbors_do_not_stop_those_for_live_ones() -> None:
    require_machines()  # for veth
    require_program("tc", "bridge")
    require_tun()
    run_in_own_network("empty", "tests/gossip/driver/segment_cases.py", within=110)


@pytest.mark.timeout(300)  # two pools of 204 take 40 s of CPU, which other tests share
def test_survivors_reach_each_other_after_200_members_of_their_segment_lose_power() -> None:
    require_machines()  # for veth
    run_in_own_network("empty", "tests/gossip/driver/segment_outage_cases.py", within=290)
