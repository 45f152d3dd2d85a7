"""``-healthy`` does not pass a member of an earlier batch that gives no answer. In virtual time."""

import asyncio

import pytest

from agent.commands.rollout.batches import AFTERMATH
from gossip.calls.reports import NoReport, Reply
from tests.agent.commands import test_rollout_health
from tests.agent.commands.test_rollout_health import ALL

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]

bare = test_rollout_health.bare
fleet = test_rollout_health.fleet

GATE = "-retain -healthy=4s -wait=90s"


def now():
    return asyncio.get_running_loop().time()


def silence(fleet, monkeypatch, seconds):
    """Let w1 gossip, but give no report, as with a full queue of connections. Return the end."""
    reports = fleet.agents["ci"].agent.cluster.internals.reports
    inquire = reports.inquire
    end = now() + seconds

    async def unless_silent(name, question):
        if name == "w1" and now() < end:
            return Reply(NoReport.SILENT, "it did not answer")
        return await inquire(name, question)

    monkeypatch.setattr(reports, "inquire", unless_silent)
    return end


def late(action):
    """Return a handler that takes so long that only the gate still watches the batch before it."""

    async def handler():
        await asyncio.sleep(AFTERMATH + 1)
        await action()

    return handler


@pytest.mark.parametrize(("during", "reached"), [("w2", ["w1", "w2"]), ("w3", ALL)])
async def test_a_silent_member_stops_the_rollout_until_it_answers(
    fleet, monkeypatch, during, reached
):
    fleet.on_deploy[during] = lambda: asyncio.sleep(0, silence(fleet, monkeypatch, 60))

    status, text, document = await fleet.roll_out("-retain -healthy=4s -wait=20s")

    assert (status, fleet.ran, document["Retained"]) == (2, reached, False)
    assert "earlier batches  w1 silent: its handler succeeded, but it gives no report" in text
    assert document["Resume"]
    await asyncio.sleep(60)
    assert (await fleet.roll_out("-retain -healthy=4s -wait=20s")).status == 0
    assert fleet.ran == ALL


async def test_the_rollout_goes_on_once_a_silent_member_has_passed_again(fleet, monkeypatch):
    times = []
    fleet.on_deploy["w2"] = lambda: times.append(silence(fleet, monkeypatch, 15))
    fleet.on_deploy["w3"] = lambda: times.append(now())

    status, text, document = await fleet.roll_out(GATE)

    assert (status, document["Warnings"]) == (0, []), text
    assert times[1] >= times[0] + 4


async def test_a_member_that_dies_late_stops_the_rollout_until_it_is_removed(fleet):
    fleet.on_deploy["w2"] = late(lambda: fleet.kill("w1"))

    status, text, document = await fleet.roll_out(GATE)

    assert (status, fleet.ran, document["Retained"]) == (2, ["w1", "w2"], False)
    assert "earlier batches  w1 down" in text
    assert "remove it with gossip force-leave" in text
    await fleet.agents["ci"].put("/v1/agent/force-leave/w1")
    assert (await fleet.roll_out(GATE)).status == 0


async def test_an_allowed_failure_is_waited_for_only_once(fleet):
    fleet.on_deploy["w2"] = lambda: fleet.kill("w1")
    began = now()

    status, _, _ = await fleet.roll_out("-healthy=4s -wait=30s -max-failures=1")

    assert (status, fleet.ran) == (2, ALL)
    assert now() - began < 60


async def test_a_member_may_return_from_a_crash_in_maintenance(fleet):
    async def restart():
        await asyncio.sleep(30)
        await fleet.start("w1")

    async def maintain():
        await fleet.agents["w1"].put("/v1/agent/maintenance?enable=true")
        await fleet.kill("w1")
        restarts.append(asyncio.create_task(restart()))

    restarts = []
    fleet.on_deploy["w2"] = late(maintain)

    status, text, _ = await fleet.roll_out(GATE)

    await asyncio.gather(*restarts)
    assert (status, "waiting for  w1" in text) == (0, True), text


async def test_a_member_that_leaves_late_only_gives_a_warning(fleet):
    fleet.on_deploy["w2"] = late(fleet.agents["w1"].agent.leave)

    status, text, document = await fleet.roll_out(GATE)

    warning = "-healthy could not ask again, because the member has left: w1"
    assert (status, document["Warnings"]) == (0, [warning]), text
