"""Whether a member is new, and where its past ends, without a node."""

from types import SimpleNamespace

import pytest

from gossip.config import Config
from gossip.serf.event_log.log import EventLog
from gossip.serf.event_log.past import Era, Past
from gossip.serf.snapshot import Snapshot
from gossip.serf.user_events.ring import EventRing
from gossip.wire.state import StateSync
from gossip.wire.user_event import Stamp
from simulations.world.world import World

CONFIG = Config.lan("me")


def start(stored_floor=None):
    log, ring, skipped = EventLog(CONFIG, b""), EventRing(CONFIG.event_buffer), []
    log.floor = stored_floor
    past = Past(CONFIG, log, ring, skipped.append, lambda _name: True)
    past.restore(None)
    return SimpleNamespace(past=past, ring=ring, skipped=skipped)


def state(clock, sender="ann"):
    return StateSync(1, {sender: 1}, [], clock, [], 1, sender=sender)


def test_a_member_is_new_until_it_has_merged_the_state_of_another():
    past = start().past

    past.merge(state(1, "me"), 0.0, ignore_old=True, has_peer=False)
    assert (past.is_new, past.has_contact, past.is_known) == (True, False, False)

    past.merge(state(1), 0.0, ignore_old=True, has_peer=True)
    assert (past.is_new, past.was_new, past.has_contact) == (False, True, True)


@pytest.mark.parametrize("dials", [True, False], ids=["it dials", "a member dials it"])
def test_a_newcomer_skips_the_events_before_its_first_contact(dials):
    member = start()
    member.past.set_epoch(1000.0, 0.0, ())
    first = StateSync(1, {"ann": 1, "bob": 1}, [], 600, [], 1, sender="ann")

    member.past.merge(first, 0.0, ignore_old=dials, has_peer=True)
    member.past.merge(state(700, "bob"), 1.0, ignore_old=False, has_peer=True)

    assert (member.past.floor, member.ring.min_time, member.skipped) == (600, 600, [600])
    assert member.past.excludes(599)
    assert not member.past.excludes(600)


@pytest.mark.parametrize(("listed", "floor"), [({"bob": 1}, 1), ({}, 4)], ids=["known", "stranger"])
def test_a_late_answer_raises_the_floor_only_if_no_state_has_listed_its_sender(listed, floor):
    past = start().past
    past.set_epoch(1000.0, 0.0, ())
    past.merge(state(1), 0.0, ignore_old=True, has_peer=True)
    routine = StateSync(1, {"ann": 1, **listed}, [], 1, [], 1, sender="ann")
    past.merge(routine, 1.0, ignore_old=False, has_peer=True)

    late = StateSync(1, {"bob": 1}, [], 4, [], 1, sender="bob", digest=b"digest")
    past.merge(late, 9.0, ignore_old=True, has_peer=True)

    assert past.floor == floor


def test_a_late_answer_still_raises_the_floor_if_it_lists_members_that_no_answer_did():
    past = start().past
    past.set_epoch(1000.0, 0.0, ())
    past.merge(state(1), 0.0, ignore_old=True, has_peer=True)
    pool = {"bob": 1, "cat": 1}
    past.merge(StateSync(1, pool, [], 4, [], 1, sender="cat"), 1.0, ignore_old=False, has_peer=True)

    late = StateSync(1, pool, [], 4, [], 1, sender="bob", digest=b"digest")
    past.merge(late, 9.0, ignore_old=True, has_peer=True)

    assert past.floor == 4


def test_a_settled_member_has_no_floor():
    past = start().past
    past.merge(state(600), 0.0, ignore_old=True, has_peer=True)

    past.settle()

    assert not past.excludes(1)


def test_a_newcomer_that_wants_old_events_gets_those_of_the_ring():
    member = start()

    member.past.merge(state(600), 0.0, ignore_old=False, has_peer=True)

    assert (member.past.floor, member.ring.min_time) == (600 - CONFIG.event_buffer, 0)


def test_no_join_moves_the_floor_of_an_earlier_start():
    member = start(stored_floor=5)

    member.past.begin_join(0.0, 0.0, ignore_old=True)
    assert not member.past.excludes_gossip(0.0)
    member.past.merge(state(600), 0.0, ignore_old=True, has_peer=True)

    assert (member.past.floor, member.ring.min_time) == (5, 5)


@pytest.mark.parametrize(("has_fired_alone", "min_time"), [(False, 9), (True, 5)])
def test_a_returning_member_gets_what_it_missed_since_its_last_contact(has_fired_alone, min_time):
    member = start()
    member.past.skip_before(9)  # the snapshot's event clock

    member.past.resume(5, has_fired_alone=has_fired_alone)

    assert (member.past.is_new, member.past.was_new, member.past.has_contact) == (False,) * 3
    assert (member.past.floor, member.ring.min_time) == (5, min_time)


def test_gossip_is_dropped_only_while_the_answer_to_a_first_join_is_due():
    past = start().past
    assert not past.excludes_gossip(0.0)

    past.begin_join(0.0, 0.0, ignore_old=True)
    assert past.excludes_gossip(CONFIG.tcp_timeout - 1)
    assert not past.excludes_gossip(CONFIG.tcp_timeout)

    past.merge(state(1), 1.0, ignore_old=True, has_peer=True)
    assert not past.excludes_gossip(1.0)


@pytest.mark.parametrize(("is_confirmed", "floor"), [(True, 600), (False, 9)])
def test_a_dialed_member_with_a_snapshot_skips_only_if_its_driver_says_that_it_is_new(
    is_confirmed, floor
):
    past = start().past
    past.skip_before(9)
    past.recall(Snapshot.replay(b"").delivered)
    past.set_epoch(1000.0, 0.0, ())
    if is_confirmed:
        past.confirm_new()

    first = StateSync(1, {"ann": 1, "bob": 1}, [], 600, [], 1, sender="ann")
    past.merge(first, 0.0, ignore_old=False, has_peer=True)

    assert past.floor == floor


def test_a_pool_with_serf_still_gets_the_gossip_of_an_event_that_was_fired_alone():
    world = World(1, push_pull_interval=0.0)
    seed, serf = (world.add(name, plain=True) for name in ("seed", "serf"))
    world.join(serf, seed)
    lone = world.add("lone")
    world.fire(lone, "deploy")
    world.run(30)

    world.join(lone, seed)
    world.run(1)

    assert serf.node.stats["events_received"] == 1


@pytest.mark.parametrize(("ages", "is_new"), [([1], True), ([9, 1], False), ([4.99], False)])
def test_an_event_below_the_floor_is_new_only_if_every_age_shows_that(ages, is_new):
    past, stamp = start().past, Stamp(b"series 1", 1, 2000.0, "bob")
    past.set_epoch(1000.0, 0.0, ())
    past.merge(state(600), 0.0, ignore_old=True, has_peer=True)

    for age in ages:
        past.note_age(7, stamp, age, 5.0)

    assert past.is_shown_new(stamp.series, 1) is is_new


@pytest.mark.parametrize(("sender", "era"), [("bob", Era.NEW), ("failed", Era.PAST)])
def test_a_contact_without_events_vouches_only_for_live_members(sender, era):
    log, ring = EventLog(CONFIG, b"nonce"), EventRing(CONFIG.event_buffer)
    past = Past(CONFIG, log, ring, [].append, lambda name: name != "failed")
    past.set_epoch(1000.0, 0.0, ())
    first = StateSync(1, {"ann": 1, "bob": 1, "failed": 1}, [], 1, [], 1, sender="ann")
    past.merge(first, 0.0, ignore_old=True, has_peer=True)

    assert past.era(Stamp(b"series 1", 1, 900.0, sender), 105.0, 5.0) is era
