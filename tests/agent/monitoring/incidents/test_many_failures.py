"""More failures are open than messages can wait."""

import asyncio

import pytest

from agent.monitoring.notifications.outbox import MAX_WAITING
from gossip.swim.evidence import Tcp
from tests.agent.incidents.fleet import RECEIVER
from tests.agent.incidents.record import DAY
from tests.support.invented import Invented

pytestmark = pytest.mark.slow

NAMES = [f"job-{number:03}" for number in range(MAX_WAITING + 8)]


def reap_late(fleet):
    fleet.reap_timeout = DAY


async def fail_all(fleet):
    """Three members that fail together still get an incident each."""
    others = Invented(fleet.monitor("a"))
    for first in range(0, len(NAMES), 3):
        for name in NAMES[first : first + 3]:
            others.join(name, tags={"job": name})  # or the next one would replace it
        others.fail(*NAMES[first : first + 3], tcp=Tcp.REFUSED)
        fleet.monitor("a").incidents.refresh()
        await asyncio.sleep(5)
    await asyncio.sleep(60)
    return others


def test_each_failure_is_notified(play):
    async def story(_pool, fleet):
        await fail_all(fleet)

        assert [one.members for one in fleet.inbox] == [(name,) for name in NAMES]

    play(story, names="a", prepare=reap_late)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_reload_or_restart_neither_displaces_nor_repeats_a_message(play, restarts):
    async def story(_pool, fleet):
        others = await fail_all(fleet)
        fleet.inbox.clear()
        fleet.loop.network.partition("no receiver", [[RECEIVER]])
        others.begin_to_leave(NAMES[0])
        fleet.monitor("a").incidents.refresh()
        await asyncio.sleep(20)

        if restarts:
            await fleet.kill("a")
            await fleet.start("a")
        else:
            await fleet.reload("a")
        fleet.loop.network.mend("no receiver")
        await asyncio.sleep(40)

        assert [(one.state, *one.members) for one in fleet.inbox] == [("resolved", NAMES[0])]
        assert len(fleet.monitor("a").open_incidents()) == len(NAMES) - 1

    play(story, names="a", prepare=reap_late)
