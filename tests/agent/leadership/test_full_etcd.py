"""A dead node passes at no server while etcd is out of space."""

import pytest

from tests.agent.leadership.test_overlay import PASSING
from tests.agent.leadership.test_returns import SHOP, passes
from tests.support.agents import HASTY, eventually, running
from tests.support.etcd import etcd_cluster
from tests.support.forwarding import join, server

pytestmark = pytest.mark.system


async def test_the_leader_and_a_follower_both_leave_out_a_dead_node(tmp_path):
    async with (
        etcd_cluster(tmp_path) as etcd,
        server("a", "dc1", store=etcd.url(), pool=HASTY) as a,
        server("b", "dc1", store=etcd.url(), pool=HASTY) as b,
        running("two") as two,
    ):
        await join(b, a)
        await join(two, a)
        await two.put("/v1/agent/service/register", SHOP)

        async def both_list(count):
            answers = [await one.get(f"{PASSING}&stale") for one in (a, b)]
            return all(one.status == 200 and len(one.json) == count for one in answers)

        await eventually(lambda: both_list(1), within=30)
        await eventually(lambda: passes(a.store, "two") and passes(b.store, "two"))
        call = etcd.members[0].call
        member_id = (await call("maintenance/status"))["header"]["member_id"]
        alarm = {"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": member_id}
        await call("maintenance/alarm", alarm)

        await two.agent.stop()

        await eventually(lambda: both_list(0), within=30)
        assert passes(a.store, "two")
        await call("maintenance/alarm", alarm | {"action": "DEACTIVATE"})
        await eventually(lambda: not passes(b.store, "two"), within=30)
        assert await both_list(0)
