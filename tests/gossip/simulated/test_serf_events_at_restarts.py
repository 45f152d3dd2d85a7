"""A restarted member gets each event of Serf once, also one whose Lamport time it has passed.

Such events have no stamp. Only the log can show which of them the previous start had.
"""

import pytest

from gossip.serf.event_log.log import EventLog
from gossip.serf.event_log.stored import MAGIC, StoredLog
from simulations.world.disk import EPOCH, Disk
from tests import ROOT
from tests.support.event_pools import EventPool, payloads

pytestmark = pytest.mark.slow

STOPS = ["leave", "kill"]
EARLIER_LOG = ROOT / "tests" / "data" / "events-births.log"


def stop(pool, host, how):
    if how == "leave":
        pool.leave(host)
        pool.run_until(lambda: not host.running, 10)
    else:
        pool.run(1)  # the snapshot is written
        pool.kill(host)


def overtaken(**settings):
    """Return a pool, our member and Serf. Ours has its own events 1 and 2, and lacks Serf's 1."""
    pool = EventPool(**settings)
    ours, serf = pool.members(2, plain=1)
    pool.isolate(serf)
    pool.fire(serf, "deploy", b"serf")
    pool.fire(ours, "deploy", b"first")
    pool.fire(ours, "deploy", b"second")
    return pool, ours, serf


def restart(pool, ours, serf, **options):
    pool.heal()
    back = pool.bring_back(ours, serf, **options)
    pool.run(10)
    return back


@pytest.mark.parametrize("how", STOPS)
def test_an_event_that_was_on_its_way_arrives_after_the_restart(how):
    pool, ours, serf = overtaken()
    stop(pool, ours, how)

    back = restart(pool, ours, serf)

    assert payloads(back) == [b"serf"]
    stop(pool, back, how)
    assert payloads(restart(pool, back, serf)) == []


@pytest.mark.parametrize("how", STOPS)
@pytest.mark.parametrize("expires", ["before the stop", "while it is down"])
def test_an_event_that_has_expired_from_the_log_is_not_repeated(how, expires):
    pool = EventPool(event_retention=30.0)
    ours, serf = pool.members(2, plain=1)
    pool.fire(serf, "deploy", b"old")
    pool.run(70 if expires == "before the stop" else 5)
    pool.fire(serf, "deploy", b"new")
    pool.run(1)
    stop(pool, ours, how)
    pool.run(25)

    back = restart(pool, ours, serf)

    assert (payloads(ours), payloads(back)) == ([b"old", b"new"], [])


def test_the_events_that_a_damaged_log_has_lost_are_not_repeated():
    """No snapshot helps. The first frame has the highest time, and the second the event."""
    pool = EventPool()
    ours, serf = pool.members(2, plain=1)
    pool.fire(serf, "deploy", b"old")
    pool.run(2)
    stop(pool, ours, "leave")
    image = b"".join(StoredLog(ours.node.event_log).image(pool.now, EPOCH + pool.now))
    ours.disk.events, ours.disk.data = bytearray(image[:-1]), b""

    back = pool.restart(ours, with_memory=True)
    pool.join(back, serf, ignore_old=False)

    pool.run(10)
    assert payloads(back) == []


def test_the_events_of_a_start_without_the_log_are_not_repeated():
    pool = EventPool()
    ours, serf = pool.members(2, plain=1)
    stop(pool, ours, "leave")
    unlogged = restart(pool, ours, serf, plain=True)
    pool.fire(serf, "deploy", b"unlogged")
    pool.run(2)
    stop(pool, unlogged, "leave")
    logged = restart(pool, unlogged, serf, plain=False)
    pool.fire(serf, "deploy", b"logged")
    pool.run(2)
    stop(pool, logged, "leave")

    back = restart(pool, logged, serf)

    assert [payloads(host) for host in (unlogged, logged, back)] == [[b"unlogged"], [b"logged"], []]


def test_an_event_that_a_newcomer_has_skipped_does_not_come_back_without_its_stamp():
    pool = EventPool()
    sender, serf = pool.members(2, plain=1)
    pool.fire(sender, "deploy", b"old")
    pool.run(20)
    first, new = pool.add("first", disk=Disk()), pool.add("new", disk=Disk())
    pool.join(new, first)  # its floor stays below the old event
    pool.run(1)
    pool.join(first, sender)
    pool.run(10)
    pool.fire(sender, "deploy", b"new")
    pool.run(2)
    pool.kill(sender)
    stop(pool, new, "leave")

    back = restart(pool, new, serf)

    assert (payloads(new), payloads(back)) == ([b"new"], [])


def test_a_frame_of_an_earlier_release_leaves_no_time_whole():
    """That release may have let events expire, and has not said which."""
    pool, ours, _ = overtaken()
    appended = EARLIER_LOG.read_bytes().removeprefix(MAGIC)
    found = []

    for tail in (b"", appended):
        stored = StoredLog(EventLog(ours.node.config, b"again"))
        stored.load(bytes(ours.disk.events) + tail, 0.0, EPOCH + pool.now)
        found.append((stored.damaged, stored.log.whole_from > stored.log.highest))

    assert found == [(False, False), (False, True)]
