"""A newcomer remembers the members that the pool suspects at its join, but does not list them."""

import pytest

from gossip.events import MemberFailed
from gossip.serf.status.members import SUSPECT_MEMORY
from tests.support.event_pools import EventPool

pytestmark = pytest.mark.slow


def suspects(host):
    return [info.name for info, _ in host.node.members.unlisted_suspects()]


@pytest.mark.parametrize("fate", ["refutes", "is pruned"])
def test_an_unlisted_suspect_causes_no_alarm_and_is_forgotten_again(fate):
    pool = EventPool(seed=1)
    seed, _, silent = pool.members(3)
    pool.pause(silent, 1e6)
    pool.run_until(lambda: silent.name in seed.node.membership.suspicions, 10, every=0.05)
    if fate == "is pruned":
        pool.force_leave(seed, silent.name, prune=True)

    newcomer = pool.newcomer("new", seed)
    pool.run(0.1)
    assert (suspects(newcomer), silent.name in newcomer.statuses()) == ([silent.name], False)

    if fate == "refutes":
        pool.resume(silent)
    pool.run(5 if fate == "refutes" else SUSPECT_MEMORY + 20)
    assert (suspects(newcomer), newcomer.told(MemberFailed)) == ([], [])
