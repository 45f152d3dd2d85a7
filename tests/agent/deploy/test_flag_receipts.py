"""Holding a retained event is enough for ``gossip receipts`` only if nothing is meant to run."""

import pytest

from gossip.calls.reports import Reports
from gossip.view.member_index import MemberIndex

pytestmark = pytest.mark.slow

HOLDS = "it holds the retained event"


@pytest.fixture
def readers(servers):
    """Two web servers whose applications read over HTTP."""
    servers.start("web-1", "web-2", event_handlers=())
    return servers


def retain(readers, flags="", payload="on"):
    readers.gossip(f"event -retain {flags} deploy {payload}")
    readers.machines.wait(5)


@pytest.mark.parametrize("flags", ["", "-where=app=web", "-member=web-2"])
def test_members_that_hold_a_flag_are_good(readers, flags):
    retain(readers, flags)
    readers.start("web-3", event_handlers=())

    for at in ("web-1", "web-3"):
        assert HOLDS in readers.gossip("receipts deploy", at=at)


def test_a_member_that_does_not_report_the_flag_is_behind(readers, monkeypatch):
    """A member of 0.9.9 answers so too."""
    own = Reports.own

    def report_less(self, question):
        if readers.machines.fleet.loop.here().name == "old":
            question = question._replace(wants_held=False)
        return own(self, question)

    monkeypatch.setattr(Reports, "own", report_less)
    readers.start("old", event_handlers=())
    retain(readers)

    assert "Behind the retained event: old" in readers.gossip("receipts deploy", status=2)


def test_a_handler_at_any_member_makes_it_a_deployment(readers):
    readers.start("db", tags={"app": "db"})
    retain(readers, "-where=app=web")

    assert HOLDS not in readers.gossip("receipts -where=app=web deploy", status=2)


def test_a_silent_member_may_have_a_handler(readers):
    readers.start("db", tags={"app": "db"})
    retain(readers, "-where=app=web")
    readers.machines.pause("db")

    assert HOLDS not in readers.gossip("receipts -where=app=web deploy", status=2)
    readers.machines.resume("db")


def test_a_failed_member_does_not_hold_the_flag(readers):
    retain(readers)
    readers.machines.kill("web-2")
    readers.machines.until(lambda: readers.machines.members("web-1")["web-2"] == "failed")

    readers.gossip("receipts deploy", status=2)


def test_a_failed_member_may_have_a_handler(readers):
    readers.start("db", tags={"app": "db"})
    retain(readers, "-where=app=web")
    readers.machines.kill("db")
    readers.machines.until(lambda: readers.machines.members("web-1")["db"] == "failed")

    assert HOLDS not in readers.gossip("receipts -where=app=web deploy", status=2)


def test_a_member_that_reboots_may_have_a_handler(readers):
    readers.start("db", tags={"app": "db"}, expect_back=600.0)
    retain(readers, "-where=app=web")
    readers.machines.stop("db")

    assert HOLDS not in readers.gossip("receipts -where=app=web deploy", status=2)


def test_a_member_of_serf_may_have_a_handler(readers, monkeypatch):
    readers.start("serf", tags={"app": "db"})
    retain(readers, "-where=app=web")
    monkeypatch.setattr(MemberIndex, "capable", lambda _: ["web-1", "web-2"])

    assert HOLDS not in readers.gossip("receipts -where=app=web deploy", status=2)


def test_an_expected_payload_asks_for_a_run(readers):
    retain(readers)

    assert HOLDS not in readers.gossip("receipts -expect=on deploy", status=2)


def test_a_rollout_asks_for_a_run(readers):
    retain(readers, "-where=app=web")
    readers.gossip("event -retain -where=app=web -batch=1 deploy v2", status=2)

    assert HOLDS not in readers.gossip("receipts deploy", status=2)


def test_an_event_that_is_not_retained_is_no_flag(readers):
    readers.gossip("event deploy on")

    assert HOLDS not in readers.gossip("receipts deploy", status=2)


def test_a_consumer_at_any_member_makes_it_a_deployment(readers):
    retain(readers)
    assert readers.machines.request("web-2", "PUT", "/v1/event/consumer/shop?name=deploy")[0] == 200

    assert HOLDS not in readers.gossip("receipts deploy", status=2)
