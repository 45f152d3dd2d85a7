"""Receipts and rollouts at machines that have a consumer, and no handler."""

import pytest

from tests.support.consumers import WEB, Application
from tests.support.web_servers import ID, ROLL

pytestmark = pytest.mark.slow


@pytest.fixture
def shops(machines):
    machines.start("a", **WEB)
    machines.start("b", join="a", **WEB)
    made = [Application(machines, name) for name in "ab"]
    for one in made:
        one.create("name=deploy")
    machines.wait(5)
    yield made
    for one in made:
        one.stop()


def test_receipts_wait_for_a_stopped_application(machines, shops):
    a, b = shops
    a.run()
    assert "none" in machines.gossip("a", "receipts -expect=v1 deploy", status=2)

    assert "running" in machines.gossip("a", "event -handled -wait=5s deploy v1", status=2)
    assert "running" in machines.gossip("a", "receipts deploy", status=2)
    machines.gossip("a", "receipts -expect=v1 deploy", status=2)

    b.run()
    machines.wait(1)
    machines.gossip("a", "receipts deploy")
    machines.gossip("a", "receipts -expect=v1 deploy")
    machines.gossip("a", "receipts -expect=v2 deploy", status=2)
    assert "2 handled" in machines.gossip("a", "event -handled deploy v2")


def test_a_rollout_waits_for_each_acknowledgement_and_then_for_health(machines, shops):
    for one in shops:
        one.run(seconds=20)
    began = machines.fleet.now

    machines.gossip("a", f"{ROLL} -retain -healthy=10s -wait=1m deploy v1")

    assert machines.fleet.now - began >= 2 * (20 + 10)
    assert [one.got for one in shops] == [["v1"], ["v1"]]
    machines.gossip("a", "receipts deploy")


def test_a_failure_stops_a_rollout_and_a_retry_sends_a_new_event(machines, shops):
    a, b = shops
    a.failing.add("v1")
    a.run()
    b.run()
    job = f"{ROLL} -retain -id={ID} deploy v1"

    assert "out of stock" in machines.gossip("b", job, status=2)
    assert "out of stock" in machines.gossip("b", "receipts deploy", status=2)
    assert (a.got, b.got) == (["v1"], [])

    a.failing.clear()
    machines.gossip("b", f"{job} -retry-failed")
    assert (a.got, b.got) == (["v1", "v1"], ["v1"])
    machines.gossip("b", "receipts -expect=v1 deploy")


def test_a_rollout_resumes_after_a_kill_and_one_acknowledgement_of_many_events(machines, shops):
    a, b = shops
    b.run()
    machines.gossip("b", "event -member=a deploy v0")
    job = f"{ROLL} -wait=5s -id={ID} deploy v1"
    assert "running" in machines.gossip("b", job, status=2)
    machines.kill("a")
    machines.start("a", join="b", **WEB)
    assert "running" in machines.gossip("b", job, status=2)
    assert a.waiting() == ["v0", "v1"]

    a.ack()
    machines.gossip("b", job)
    assert (a.waiting(), b.got) == ([], ["v1"])
