"""An agent that joins just after a power cut counts the machine that is still off."""

import base64
import json

import pytest

from gossip.calls.reports import Reports
from gossip.roster.awaited_elsewhere import AWAITED_CALL, NEW_FOR, SPREAD_TIME
from gossip.serf.status.awaited import RETURN_TIMEOUT
from tests.agent.released.machines import WEB, new_machines

pytestmark = pytest.mark.slow

KEY = base64.b64encode(b"k" * 32).decode()
DEPLOY = "event -where=app=web -handled -wait=1s deploy v2"


def start(machines, *names):
    for name in names:
        role = WEB if name.startswith("db") else {}
        machines.start(name, join=None if name == "ci" else "ci", encrypt=KEY, **role)


@pytest.fixture
def machines():
    """All have lost power. db-1 is still off, and the runner is new."""
    with new_machines() as started:
        start(started, "ci", "db-1", "db-10")
        started.wait(5)
        for name in ("ci", "db-1", "db-10"):
            started.kill(name)
        start(started, "ci", "db-10", "runner")
        yield started


@pytest.fixture
def asked(monkeypatch):
    witnesses, call = [], Reports.call

    async def record(self, member, query, payload):
        if query == AWAITED_CALL:
            witnesses.append(member)
        return await call(self, member, query, payload)

    monkeypatch.setattr(Reports, "call", record)
    return witnesses


def test_nothing_is_confirmed_until_the_machine_is_back(machines):
    assert "db-1." in machines.gossip("runner", "event -batch=3 -wait=1s deploy v2", status=1)
    assert "not been seen" in machines.gossip("runner", DEPLOY, status=2)
    assert "not been seen" in machines.gossip("runner", "receipts -expect=v2 deploy", status=2)
    named = machines.gossip("runner", "event -member=db-1 -handled -wait=1s deploy v2", status=2)
    assert "no member" not in named

    start(machines, "db-1")
    machines.until(lambda: "db-1" in machines.members("runner"))

    machines.gossip("runner", DEPLOY)


def test_the_keys_are_not_changed(machines):
    body = json.dumps({"Key": KEY}).encode()

    status, answer = machines.request("runner", "PUT", "/v1/operator/keyring", body)

    assert status == 500
    assert b"has just joined, and has no news of db-1" in answer


@pytest.mark.parametrize("at", ["runner", "ci"])
def test_the_advised_force_leave_ends_the_wait(machines, at):
    assert "gossip force-leave" in machines.gossip("runner", DEPLOY, status=2)

    machines.put(at, "/v1/agent/force-leave/db-1", None)

    machines.gossip("runner", DEPLOY)


def test_the_machine_counts_until_it_is_listed_as_failed_and_then_nobody_is_asked(machines, asked):
    machines.wait(RETURN_TIMEOUT - 5)
    for _ in range(30):
        machines.gossip("runner", DEPLOY, status=2)
        machines.wait(2)
        if "db-1" in machines.members("runner"):
            break
    assert "1 down" in machines.gossip("runner", DEPLOY, status=2)

    machines.wait(NEW_FOR + 15)
    machines.gossip("runner", DEPLOY, status=2)
    asked.clear()
    machines.gossip("runner", DEPLOY, status=2)
    machines.gossip("ci", DEPLOY, status=2)
    assert not asked


def test_the_old_peers_of_a_runner_go_with_it(asked):
    with new_machines() as machines:
        machines.start("old-pod", **WEB)
        machines.start("runner", join="old-pod")
        machines.wait(5)
        machines.kill("runner")
        machines.kill("old-pod")
        machines.start("new-pod", **WEB)
        machines.start("runner", join="new-pod")
        assert "old-pod" in machines.gossip("new-pod", DEPLOY, status=2)

        machines.stop("runner")
        machines.start("next-runner", join="new-pod")

        asked.clear()
        for name in ("next-runner", "new-pod") * 2:
            machines.gossip(name, DEPLOY)
        assert asked == ["new-pod", "next-runner"]


def test_a_runner_that_keeps_returning_holds_no_other_agent_for_ever():
    with new_machines() as machines:
        machines.start("old-pod", **WEB)
        machines.start("runner", join="old-pod")
        machines.wait(5)
        machines.kill("runner")
        machines.kill("old-pod")
        machines.start("new-pod", **WEB)
        machines.start("runner", join="new-pod")
        machines.gossip("new-pod", DEPLOY, status=2)
        machines.kill("runner")

        machines.wait(NEW_FOR + SPREAD_TIME)
        machines.start("runner", join="new-pod")

        machines.gossip("new-pod", DEPLOY)


@pytest.mark.parametrize("at", ["runner", "ci"])
def test_a_word_that_is_the_name_of_the_machine_is_ambiguous(machines, at):
    status, _ = machines.request(at, "PUT", "/v1/event/fire/deploy?node=db-1&unambiguous")
    refusal = machines.gossip(at, "event -node=db-1 deploy v2", status=1)
    assert (status, "-member=db-1" in refusal) == (400, True)
    assert "db-1" not in machines.members(at)

    assert "on return: db-1" in machines.gossip(at, "event -member=db-1 deploy v2", status=2)
    start(machines, "db-1")

    machines.until(lambda: machines.ran["db-1"])
    assert not machines.ran["db-10"]
