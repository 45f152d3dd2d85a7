"""A resolv.conf that lists no name server."""

import pytest

from tests.support.own_network import run_in_own_network


@pytest.mark.system
def test_srv_records_come_from_a_local_name_server():
    run_in_own_network("empty", "tests/gossip/system/local_name_server_cases.py", within=110)
