"""A member that stays off after a power cut is reported, also if the others restart again at once."""

import asyncio

import pytest

from gossip.serf.status.awaited import RETURN_TIMEOUT

pytestmark = pytest.mark.slow


async def cut_the_power(fleet):
    for name in fleet.running:
        await fleet.kill(name, power=True)
    await asyncio.sleep(60)


def told(fleet):
    return [(one.kind, one.ending or one.state, *one.members) for one in fleet.inbox]


@pytest.mark.parametrize(("expects_back", "restarts"), [(False, 1), (False, 2), (True, 1)])
def test_the_wait_outlasts_a_leave(play, expects_back, restarts):
    async def story(_, fleet):
        await cut_the_power(fleet)
        for name in "ab":
            await fleet.start(name)
        for name in restarts * "ab":
            await asyncio.sleep(5)
            await fleet.stop(name, for_good=True)
            await fleet.start(name)
        await asyncio.sleep(RETURN_TIMEOUT + 60)
        assert told(fleet) == [("failed", "open", "c")]

        await fleet.start("c")
        await asyncio.sleep(60)
        assert told(fleet)[1:] == [("failed", "returned", "c")]

    play(story, expects_back=expects_back)


@pytest.mark.parametrize("follows_power_cut", [False, True])
def test_a_member_that_left_in_a_shutdown_of_the_cluster_is_not_awaited(play, follows_power_cut):
    async def story(_, fleet):
        if follows_power_cut:
            await cut_the_power(fleet)
            for name in "abc":
                await fleet.start(name)
            await asyncio.sleep(5)
        for name in "abc":
            await fleet.stop(name)
        for name in "ab":
            await fleet.start(name)
        await asyncio.sleep(200)
        assert told(fleet) == []

    play(story, expects_back=False)


def test_an_agent_that_has_left_does_not_rejoin_through_the_awaited_member(play):
    async def story(_, fleet):
        await cut_the_power(fleet)
        await fleet.start("a")
        await asyncio.sleep(5)
        await fleet.stop("a", for_good=True)
        fleet.settings["retry_join"] = ()
        for path in fleet.disks.folder("c").rglob("*.snapshot"):
            path.unlink()  # or it would dial "a"
        await fleet.start("a")
        await fleet.start("c")
        await asyncio.sleep(200)
        assert fleet.monitor("c").agent.cluster.member("a") is None

    play(story, names="ac", expects_back=False)
