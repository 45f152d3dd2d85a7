"""A member that gives no report is `silent`, with what was observed."""

import asyncio

import pytest

from agent.commands.rollout.turn import Turn
from agent.deploy.verdict import ObservedState
from gossip.system.dialing import PortClosedError
from gossip.wire.report import RolloutOptions
from tests.agent.http.api.test_last_runs import last_runs, step
from tests.support.agents import eventually, running

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


async def dropped(*_):
    await asyncio.Event().wait()


async def refused(*_):
    raise PortClosedError


@pytest.fixture
async def pair():
    async with running("one") as one, running("two") as two:
        await two.agent.join(one.gossip)
        await eventually(lambda: one.agent.cluster.member("two"))
        yield one, two


@pytest.mark.parametrize(
    ("connect", "outcome"), [(dropped, "timed out after 3 s"), (refused, "refused")]
)
async def test_a_blocked_port_is_named_in_receipts_and_in_a_rollout(
    pair, monkeypatch, connect, outcome
):
    one, two = pair
    monkeypatch.setattr("simulations.virtual.machine.VirtualMachine.connect", connect)
    reason = f"no TCP connection to {two.gossip} ({outcome})"

    last = (await last_runs(one))["Members"]["two"]
    seen = await step(one, "look", Members=["two"], **await step(one, "start"))

    assert (last["State"], last["Right"], last.get("Problem")) == ("silent", False, reason)
    turn = Turn(RolloutOptions(size=1), was_absent=False)
    turn.see(ObservedState.of_json(seen["Members"]["two"]), 0)
    assert turn.receipt == {"State": "silent", "Problem": reason}


async def test_a_member_that_accepts_the_connection_is_not_called_unreachable(pair):
    one, two = pair
    two.agent.cluster.internals.reports.answer("_serf_report", dropped)
    problem = (await last_runs(one))["Members"]["two"].get("Problem", "")
    assert problem.startswith(f"connected to {two.gossip} over TCP, but got no answer")


async def test_a_member_that_is_not_ready_says_so(pair):
    one, two = pair
    sources = two.agent.cluster.internals.reports.sources
    sources.append(lambda _, report: report._replace(is_ready=False))
    last = (await last_runs(one))["Members"]["two"]
    assert last.get("Problem") == "it answered that it is not ready yet"
