"""Each candidate's view of the election."""

from itertools import permutations
from typing import Any

import pytest

from agent.leadership.election import TURN, Election
from agent.leadership.record import ElectionRecord
from agent.model.tags import LEAD_TAG, Claim
from gossip.events import Member, MemberStatus

ALIVE, LEFT, FAILED = MemberStatus.ALIVE, MemberStatus.LEFT, MemberStatus.FAILED
OLD, NEW = Claim(1000, 1), Claim(2000, 1)


def member(
    name: str,
    claim: Claim | None,
    *,
    leads: bool = True,
    status: MemberStatus = ALIVE,
    **changes: str,
) -> Member:
    """A bootstrap server. One without a claim is an earlier version or genuine Consul."""
    tags = {"role": "consul", "dc": "dc1", "id": f"id-{name}", "port": "8300", "bootstrap": "1"}
    if claim is not None:
        tags[LEAD_TAG] = claim.tag(leads=leads)
    tags = {key: value for key, value in (tags | changes).items() if value}
    return Member(name, "10.0.0.1", 8301, tags, status, 1, 5, 2, 2, 5, 4)


class Server:
    """A candidate and its view of the pool."""

    def __init__(self, name: str, record: ElectionRecord, *, in_memory: bool = False) -> None:
        self.name = name
        self.election = Election(name, f"id-{name}", "dc1", record, in_memory=in_memory)

    @property
    def member(self) -> Member:
        record = self.election.record
        return member(self.name, record.claim, leads=record.leads)

    def sees(self, *members: Member, now: float = 0.0) -> ElectionRecord:
        table = {one.name: one for one in members}
        self.election.record = self.election.judge(table.get, members, now)
        return self.election.record


def follower(leader: str = "old", claim: Claim = OLD) -> Server:
    """A server that follows another one, and has seen it."""
    one = Server("new", ElectionRecord(NEW))
    assert one.sees(member(leader, claim)) == ElectionRecord(claim, leader)
    one.election.certain = one.election.record  # it answered
    return one


@pytest.mark.parametrize(
    "records",
    [
        [ElectionRecord(OLD), ElectionRecord(NEW), ElectionRecord(Claim(3000, 7))],
        [ElectionRecord(OLD), ElectionRecord(OLD), ElectionRecord(OLD)],
        [ElectionRecord(OLD), ElectionRecord(OLD.succeeded()), ElectionRecord(NEW)],
    ],
)
def test_servers_agree_on_a_leader_in_any_order_of_evaluation(
    records: list[ElectionRecord],
) -> None:
    names = ["a", "b", "c"]
    results = set()
    for order in permutations(range(3)):
        servers = [Server(*pair) for pair in zip(names, records, strict=True)]
        for _ in range(2):
            for at in order:
                servers[at].sees(*(one.member for one in servers))
        leaders = [one.name for one in servers if one.election.record.leads]
        assert len(leaders) == 1
        assert {one.election.record.leader for one in servers} == {"", *leaders}
        results.add(leaders[0])
    assert len(results) == 1


def test_the_longest_serving_leader_keeps_its_term() -> None:
    assert Server("old", ElectionRecord(OLD)).sees(member("new", NEW)) == ElectionRecord(OLD)
    assert Server("new", ElectionRecord(NEW)).sees(member("old", OLD)) == ElectionRecord(OLD, "old")


@pytest.mark.parametrize(
    "other",
    [
        member("x", OLD, status=FAILED),
        member("x", OLD, status=LEFT),
        member("x", OLD, leads=False),
        member("x", OLD, dc="dc2"),
        member("x", OLD, role="node"),
        member("x", None, bootstrap=""),
        member("x", None, port=""),  # unreachable
    ],
)
def test_members_that_do_not_lead_this_datacenter_are_ignored(other: Member) -> None:
    assert Server("new", ElectionRecord(NEW)).sees(other) == ElectionRecord(NEW)


@pytest.mark.parametrize("gapi", ["1", ""])
def test_a_bootstrap_server_without_a_claim_wins(gapi: str) -> None:
    one = Server("old", ElectionRecord(Claim(0, 9)))
    assert one.sees(member("x", None, gapi=gapi)) == ElectionRecord(Claim(0, 9), "x")
    assert one.sees(member("x", None, gapi=gapi, status=LEFT)) == ElectionRecord(Claim(0, 10))


def test_a_server_with_its_catalog_in_memory_continues_no_line() -> None:
    own = Claim.first(1e9, in_memory=True)
    dev, old = (
        Server("dev", ElectionRecord(own), in_memory=True),
        Server("old", ElectionRecord(OLD)),
    )
    assert old.sees(dev.member) == ElectionRecord(OLD)
    assert dev.sees(old.member) == ElectionRecord(own, "old")
    assert old.election.successor([dev.member]) == ""
    assert dev.sees(member("old", OLD, status=LEFT)) == ElectionRecord(own.succeeded())
    assert old.sees(dev.member) == ElectionRecord(OLD)


@pytest.mark.parametrize("status", [FAILED, MemberStatus.LEAVING])
def test_a_leader_that_may_come_back_is_not_replaced(status: MemberStatus) -> None:
    one = follower()
    for now in (0.0, 1e6):
        assert one.sees(member("old", OLD, status=status), now=now) == ElectionRecord(OLD, "old")
    assert one.sees(member("old", OLD)) == ElectionRecord(OLD, "old")


def test_a_waiting_follower_ignores_a_leader_in_development_mode() -> None:
    dev = member("dev", Claim.first(1e9, in_memory=True))
    failed = member("old", OLD, status=FAILED)
    one = follower()
    assert one.sees(failed, dev) == ElectionRecord(OLD, "old")
    assert one.sees(member("old", OLD, status=LEFT), dev).leads
    other_dev = Server("x", ElectionRecord(Claim.first(2e9, in_memory=True)), in_memory=True)
    assert other_dev.sees(dev).leader == "dev"


@pytest.mark.parametrize("before", [ElectionRecord(NEW), ElectionRecord(NEW, "other")])
def test_a_leader_that_never_answered_and_failed_changes_nothing(before: ElectionRecord) -> None:
    one = Server("new", before)
    assert one.sees(member("old", OLD)) == ElectionRecord(OLD, "old")
    assert one.sees(member("old", OLD, status=FAILED)) == before
    assert one.sees(member("old", OLD, status=FAILED)) == before


@pytest.mark.parametrize(
    "gone",
    [
        [member("old", OLD, status=LEFT)],
        [],  # reaped
        [member("old", None, bootstrap="")],  # started again in another mode
        [member("old", None, role="node", bootstrap="")],
    ],
)
def test_a_departed_leader_is_succeeded_with_the_next_term(gone: list[Member]) -> None:
    one = follower()
    assert one.sees(*gone) == ElectionRecord(Claim(OLD.since, OLD.term + 1))
    # A returning leader follows: it has the same line and a lower term.
    assert one.sees(member("old", OLD)).leads
    assert Server("old", ElectionRecord(OLD)).sees(one.member).leader == "new"


def test_after_a_restart_an_unknown_leader_is_waited_for_until_it_is_given_up() -> None:
    one = Server("new", ElectionRecord(OLD, "old"))
    assert one.sees() == ElectionRecord(OLD, "old")
    assert not one.election.give_up("other")
    assert one.election.give_up("old")
    assert one.sees() == ElectionRecord(OLD.succeeded())
    assert not one.election.give_up("old")


def test_followers_take_over_in_rank_order() -> None:
    first, second = Server("a", ElectionRecord(OLD, "old")), Server("b", ElectionRecord(OLD, "old"))
    gone = member("old", OLD, status=LEFT)
    assert not second.sees(gone, first.member, now=5.0).leads
    assert second.election.turn_at == 5.0 + TURN
    assert first.sees(gone, second.member, now=5.0).leads
    assert second.sees(gone, first.member, now=5.1).leader == "a"
    assert not second.election.turn_at

    second = Server("b", ElectionRecord(OLD, "old"))
    waiting = member("a", OLD, leads=False)
    assert not second.sees(gone, waiting, now=5.0).leads
    assert second.sees(gone, waiting, now=5.0 + TURN).leads


def test_mutual_followers_do_not_deadlock() -> None:
    servers = [Server("a", ElectionRecord(OLD, "b")), Server("b", ElectionRecord(OLD, "a"))]
    for now in (0.0, TURN, 2 * TURN, 3 * TURN):
        for at in (1, 0):
            servers[at].sees(servers[1 - at].member, now=now)
    assert [one.election.record.leader for one in servers] == ["", "a"]


def test_the_successor_is_a_live_follower() -> None:
    one = Server("old", ElectionRecord(OLD))
    others: list[Any] = [
        member("c", OLD, leads=False),
        member("b", OLD, leads=False),
        member("a", OLD, leads=False, status=FAILED),
        member("plain", None, bootstrap=""),
    ]
    assert one.election.successor(others) == "b"
    assert one.election.successor(others[2:]) == ""
