"""Scripts whose command lines look like slips, and do what their authors want."""

import json
import socket
from unittest.mock import patch

import pytest

from agent.cli import main
from tests.agent.released.machines import WEB

pytestmark = pytest.mark.slow


def test_a_staging_pool_without_acls_deploys_with_an_unset_token(machines):
    """The script has ``-token $TOKEN``."""
    machines.start("web-1", **WEB)

    machines.gossip("web-1", "event -handled -token -where=app=web deploy v1")

    assert machines.ran == {"web-1": ["v1"]}


def test_an_unset_address_does_not_mean_the_local_agent(capsys):
    with patch("socket.getaddrinfo", side_effect=socket.gaierror(socket.EAI_NONAME, "unknown")):
        assert main(["event", "-http-addr", "-member=a", "deploy", "v2"]) == 1

    assert "-member" in capsys.readouterr().err


def test_a_script_for_serf_lists_and_fires_at_another_member(machines):
    """Any agent of the pool gives the same result."""
    machines.start("web-1", **WEB)
    machines.start("ci", join="web-1")
    flag = f"-rpc-addr={machines.ip('web-1')}:7373"

    assert len(json.loads(machines.gossip("ci", f"members {flag} -format=json"))) == 2
    machines.gossip("ci", f"event {flag} -where=app=web -handled deploy v1")

    assert machines.ran == {"web-1": ["v1"]}


def test_a_cron_job_with_a_default_rpc_address_writes_nothing_more(machines):
    machines.start("one")
    plain = machines.gossip("one", "members")

    for address in ("127.0.0.1:7373", "localhost:7373", "127.0.0.1:8400", "localhost:8400"):
        assert machines.gossip("one", f"members -rpc-addr={address}") == plain


@pytest.mark.parametrize("host", ["127.0.0.1", "{own}", "one.example.com"])
def test_a_script_for_serf_stops_its_own_agent_although_the_rpc_is_off(machines, host):
    machines.start("one")
    machines.start("two", join="one")

    machines.gossip("one", f"leave -rpc-addr={host.format(own=machines.ip('one'))}:7374")

    machines.until(lambda: machines.members("two")["one"] == "left")


def test_an_event_named_fire_gives_one_document_on_both_streams(machines):
    machines.start("one")
    machines.start("two", join="one")

    assert json.loads(machines.gossip("one", "event -format=json fire"))["Name"] == "fire"
