"""A genuine Serf agent that has missed its force-leave answers the ping that undoes it."""

import pytest

from gossip import MemberStatus
from gossip.serf.status import rules
from gossip.wire.serf import LeaveIntent
from simulations.local.wait import eventually

pytestmark = pytest.mark.interop


async def test_its_answer_over_tcp_makes_it_alive_again(start_serf, start_ours, monkeypatch):
    monkeypatch.setattr(rules, "LEAVING_TIMEOUT", 0.0)
    serf = await start_serf("go-1")
    ours = await start_ours("py-1", tcp_ping=False, reap_interval=1.0)
    await serf.join([ours.local_address])
    await eventually(lambda: ours.member("go-1"), within=30, what="the join")
    node = ours.node
    node.membership.prober.stop()

    node.intents.apply(LeaveIntent(1000, "go-1"), node.local_time)  # without gossip
    assert ours.member("go-1").status is MemberStatus.LEAVING

    await eventually(
        lambda: ours.member("go-1").status is MemberStatus.ALIVE, within=20, what="its answer"
    )
