"""An announced absence outlasts the leaves of short-lived members, and still ends when it should."""

import pytest

from gossip.serf.snapshot import Snapshot
from gossip.serf.status import failure_table, failures, stored_failures
from gossip.serf.tags import encode_own_tags
from gossip.wire import failures as wire
from gossip.wire.failures import Failure
from simulations.world.world import World
from tests.gossip.simulated.test_old_failures import (
    SYNC,
    healthy_pool,
    joined,
    left_at,
    start,
    stop,
)

pytestmark = pytest.mark.slow

PROMISE = {"gback": "600.ab12"}
ENDS = 8
"""More than the joins and restarts of a test add to the clock, which would look like missed ends."""


@pytest.fixture(autouse=True)
def few_ends(monkeypatch):
    monkeypatch.setattr(failure_table, "MAX_ENDS", ENDS)


def pool_without_c(names):
    world = healthy_pool(names)
    world.set_tags(world.hosts["c"], PROMISE)
    world.run(2)
    stop(world, "c", graceful=True)
    return world


def run_jobs(world):
    for _ in range(ENDS + 1):
        job = joined(world, f"job-{len(world.hosts)}", world.hosts["a"])
        stop(world, job.name, graceful=True)


def test_an_absence_outlives_jobs_and_a_restart_and_reaches_a_newcomer():
    world = pool_without_c("ac")
    expected = pytest.approx(left_at(world.hosts["a"]), abs=2)
    run_jobs(world)

    for _ in range(2):  # the first start rewrites the snapshot
        stop(world, "a")
        a = start(world, "a")
        assert left_at(a) == expected

    d = joined(world, "d", a)
    assert left_at(d) == expected
    assert len(d.node.failures.table) == ENDS + 1
    assert d.node.failures.digest == a.node.failures.digest


@pytest.mark.parametrize("ending", ["force-leave", "prune", "retirement"])
def test_a_member_that_was_down_does_not_bring_back_an_absence_that_has_ended(ending):
    world = pool_without_c("abc")
    a = world.hosts["a"]
    stop(world, "b")
    world.run(40)
    if ending == "retirement":
        c = start(world, "c")
        world.join(c, a)
        world.set_tags(c, {"gback": "600"})
        world.run(2)
        stop(world, "c", graceful=True)
    else:
        world.force_leave(a, "c", prune=ending == "prune")
    run_jobs(world)

    b = start(world, "b")
    world.run(SYNC)

    for host in (a, b):
        entry = host.node.failures.table.get("c")
        assert entry is None or entry.departed is None or b"600.ab12" not in entry.departed.meta


def test_a_table_with_more_names_than_a_request_holds_is_restored_and_still_fetches(monkeypatch):
    for module in (failures, stored_failures, wire):
        monkeypatch.setattr(module, "FAILURES_MAX", 3)
    world, snapshot = World(), Snapshot()
    for number in range(5):
        absence = Failure(f"web-{number}", 1 + number, 5, meta=encode_own_tags(PROMISE))
        snapshot.failures.put(absence, world.now)
    a, b = (world.add(name, snapshot=Snapshot.replay(snapshot.image())) for name in "ab")
    world.run(1)
    assert len(b.node.failures.table) == 5
    run_jobs(world)

    world.join(b, a)
    world.run(2)

    assert b.node.failures.digest == a.node.failures.digest
    assert not b.node.stats["failure_fetches_failed"]


@pytest.mark.parametrize("is_retired", [True, False])
def test_a_member_that_missed_a_whole_table_keeps_only_the_absences_that_the_pool_confirms(
    monkeypatch, is_retired
):
    monkeypatch.setattr(failure_table, "MAX_CANCELLATIONS", 0)  # as at 0.9.7, or at a newcomer
    world = pool_without_c("abc")
    stop(world, "b", graceful=True)
    world.run(40)
    if is_retired:
        world.force_leave(world.hosts["a"], "c")
    run_jobs(world)

    b = start(world, "b")
    world.join(b, world.hosts["a"])
    world.run(SYNC)

    assert (b.node.failures.table.get("c") is None) == is_retired


def test_a_doubtful_absence_is_not_passed_on_while_it_awaits_its_confirmation(monkeypatch):
    monkeypatch.setattr(failure_table, "MAX_CANCELLATIONS", 0)
    world = pool_without_c("abc")
    stop(world, "b", graceful=True)
    world.run(40)
    world.force_leave(world.hosts["a"], "c")
    run_jobs(world)
    b = start(world, "b")
    monkeypatch.setattr(b.node.failures, "_fetching", True)  # a long fetch, of many pages

    world.join(world.hosts["a"], b)
    world.run(2)

    assert b.node.failures.table.get("c")
    assert world.hosts["a"].node.failures.table.get("c") is None


def test_a_jump_of_the_clock_raises_a_doubt_only_once():
    """A restart after a crash advances the pool's clock by hundreds, without any end."""
    world = pool_without_c("abc")
    stop(world, "b")
    start(world, "b")
    world.run(SYNC)
    fetches = world.hosts["a"].node.stats["failure_fetches"]

    world.run(SYNC)

    assert world.hosts["a"].node.stats["failure_fetches"] == fetches
    assert left_at(joined(world, "d", world.hosts["b"]))


def test_an_absence_that_a_start_has_renewed_reaches_a_newcomer():
    world = pool_without_c("ac")
    stop(world, "a")
    world.run(25 * 3600)

    assert left_at(joined(world, "d", start(world, "a")))
