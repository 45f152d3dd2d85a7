"""A newcomer skips the past and nothing else, whenever its seeds answer."""

import pytest

from gossip.events import UserEvent
from simulations.world.disk import Disk
from tests.support.event_pools import EventPool, missed, payloads

pytestmark = pytest.mark.slow


def answer(pool, seed, new):
    """Have a seed answer a dial that the newcomer began before its first contact."""
    pool.join(new, seed, ignore_old=True)


@pytest.mark.parametrize("size", [1, 5000])
@pytest.mark.parametrize("late", [0.2, 4])
def test_a_late_seed_brings_the_events_since_the_join(late, size):
    pool = EventPool()
    slow, quick = pool.members(2)
    pool.isolate(slow)
    new = pool.newcomer("new", quick)
    pool.run(0.1)
    pool.fire(slow, "deploy", bytes(size), large=True)
    pool.run(late)
    pool.heal()

    answer(pool, slow, new)

    pool.run(10)
    assert (payloads(new), missed(new)) == ([bytes(size)], [])


def test_a_stall_of_the_newcomer_does_not_turn_those_events_into_the_past():
    pool = EventPool()
    slow, quick = pool.members(2)
    pool.isolate(slow)
    new = pool.newcomer("new", quick)
    pool.run(0.1)
    pool.pause(new, 5)
    pool.burst(slow, 1)
    pool.run(5.1)
    pool.heal()

    answer(pool, slow, new)

    pool.run(10)
    assert payloads(new) == [b"0"]


@pytest.mark.parametrize("late", [0.01, 3])
def test_the_past_that_the_first_contact_lacks_is_skipped_even_within_a_series(late):
    pool = EventPool()
    slow, lagging = pool.members(2)
    pool.isolate(slow)
    pool.fire(slow, "deploy", b"before")
    pool.run(2)
    new = pool.newcomer("new", lagging)
    pool.run(0.01)
    pool.fire(slow, "deploy", b"after")
    pool.run(late)
    pool.heal()

    answer(pool, slow, new)

    pool.run(10)
    assert (payloads(new), missed(new)) == ([b"after"], [])


@pytest.mark.parametrize("late", [0, 1, 5])
def test_two_newcomers_that_meet_first_skip_the_past_of_a_slow_seed(late):
    pool = EventPool()
    seed, _ = pool.members(2)
    pool.fire(seed, "reboot")
    pool.run(3)
    one, other = (pool.add(name, disk=Disk()) for name in ("one", "other"))
    pool.pause(seed, late)

    pool.join(one, other, seed)
    pool.join(other, one, seed)

    pool.run(15)
    assert pool.sees_all_alive(one)
    assert payloads(one) == payloads(other) == []


@pytest.mark.parametrize("late", [0.005, 0.2])
def test_a_listed_seed_that_has_just_found_the_pool_passes_on_where_its_past_ends(late):
    pool = EventPool()
    (old,) = pool.members(1)
    pool.fire(old, "reboot")
    first = pool.add("first", disk=Disk())
    second = pool.newcomer("second", first)
    pool.run(3)
    pool.udp_cut = lambda source, target: old in {source, target} or target.name == "new"
    new = pool.newcomer("new", first)
    pool.run(0.01)
    answer(pool, old, second)
    pool.run(late)

    answer(pool, second, new)

    pool.run(3)
    pool.join(new, old)
    pool.run(1)
    assert payloads(new) == []


def test_gossip_that_overtakes_the_first_answer_is_dropped():
    pool = EventPool()
    (seed,) = pool.members(1)
    pool.fire(seed, "reboot")
    (event,) = seed.told(UserEvent)
    new = pool.newcomer("new", seed)

    new.node.user_events.receive(event, event.encode(), seed.address, pool.now)

    pool.run(3)
    assert payloads(new) == []


def test_an_old_large_event_that_the_first_of_two_prompt_seeds_lacks_is_skipped():
    pool = EventPool()
    sender, lagging = pool.members(2)
    pool.isolate(sender)
    pool.fire(sender, "reboot", bytes(5000), large=True)
    pool.run(3)
    new = pool.newcomer("new", lagging)
    pool.run(0.01)

    pool.heal()
    answer(pool, sender, new)

    pool.run(10)
    assert (len(payloads(lagging)), payloads(new)) == (1, [])
