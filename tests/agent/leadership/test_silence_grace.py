"""The sessions and services of a silent member, in a pool with a `silence_grace`."""

import json
from unittest.mock import patch

import pytest

from agent.config.blocks import GossipTuning
from tests.agent.released.machines import SERVER, WEB, new_machines

pytestmark = pytest.mark.slow

SECONDS = 200.0
GRACE = {"gossip_lan": GossipTuning(silence_grace=SECONDS)}


@pytest.fixture
def machines():
    """A server, a witness, and the client `db` with a service and a session."""
    with new_machines() as made:
        made.start("server", **SERVER, **GRACE)
        made.start("witness", join="server", **WEB, **GRACE)
        made.start("db", join="server", **WEB, **GRACE)
        made.put("db", "/v1/agent/service/register", {"Name": "db"})
        made.until(lambda: is_passing(made))
        made.put("db", "/v1/session/create", {})
        yield made


def is_passing(machines):
    status, body = machines.request("server", "GET", "/v1/health/service/db?passing")
    return status == 200 and bool(json.loads(body))


def has_session(machines):
    return bool(machines.get("server", "/v1/session/node/db"))


def restart_server(machines):
    machines.stop("server")
    machines.start("server", join="witness", **SERVER, **GRACE)


def test_a_restarted_server_keeps_a_paused_members_session_for_the_grace(machines):
    machines.pause("db")
    machines.wait(10)

    restart_server(machines)

    machines.wait(SECONDS - 30)
    assert (has_session(machines), is_passing(machines)) == (True, True)
    machines.until(lambda: not has_session(machines), within=35)
    assert not is_passing(machines)


def test_a_member_that_was_forced_out_meanwhile_as_serf_does_it_gets_no_grace(machines):
    machines.pause("db")
    machines.wait(10)
    machines.stop("server")
    with patch("gossip.serf.status.forced_leaves.ForcedLeaves.follow"):
        machines.gossip("witness", "force-leave db")
    machines.wait(30)
    assert machines.members("witness")["db"] == "leaving"

    machines.start("server", join="witness", **SERVER, **GRACE)

    machines.until(lambda: not has_session(machines), within=15)


def test_a_force_leave_after_the_restart_ends_the_session(machines):
    machines.pause("db")
    machines.wait(10)
    restart_server(machines)
    machines.wait(20)
    assert has_session(machines)

    machines.gossip("witness", "force-leave db")

    machines.until(lambda: not has_session(machines), within=5)


@pytest.mark.parametrize("flags", ["", "-prune"])
def test_a_paused_member_that_is_forced_out_counts_as_removed(machines, flags):
    machines.pause("db")
    machines.wait(10)

    machines.gossip("witness", f"force-leave {flags} db")

    machines.until(lambda: not has_session(machines), within=5)
    machines.wait(10)
    machines.start("new", join="server", **WEB, **GRACE)
    machines.gossip("new", "event -where=app=web -retain -handled deploy v1")
    for name in ("server", "witness", "new"):
        machines.gossip(name, "receipts -where=app=web -expect=v1 deploy")
        assert machines.members(name).get("db") in {None, None if flags else "left"}


def test_a_running_member_that_is_forced_out_keeps_its_session_and_its_grace(machines):
    machines.gossip("witness", "force-leave -prune db")
    machines.wait(2)

    machines.pause("db")
    machines.wait(60)

    assert (has_session(machines), is_passing(machines)) == (True, True)
