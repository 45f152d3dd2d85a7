"""A client that must be refused changes nothing, however and whenever it ends its connection."""

import pytest

from tests.support.own_network import run_in_own_network

pytestmark = pytest.mark.system


@pytest.mark.promise(
    "Other machines change nothing unless their network is in `http_config.allow_write_http_from`."
)
@pytest.mark.promise("With `trust_local: false`, every TCP client needs a token.")
def test_no_port_takes_a_write_from_a_refused_client_that_hangs_up():
    run_in_own_network("empty", "tests/agent/http/refused_cases.py", within=110)
