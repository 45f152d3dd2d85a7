"""The warning about the timings of ``-dev``."""

import pytest

from tests.support.agents import running
from tests.support.forwarding import join, join_wan, server

pytestmark = pytest.mark.slow

WARNING = "-dev timings now judge other members"


@pytest.mark.parametrize("joins", [True, False])
@pytest.mark.virtual_time
async def test_a_dev_agent_warns_once_when_it_has_other_members(joins, caplog):
    async with server("dev", "dc1", dev=True) as dev, running("a") as a, running("b") as b:
        assert WARNING not in caplog.text
        await (dev.agent.join(a.gossip) if joins else join(a, dev))
        await join(b, dev)
        async with server("two", "dc2") as two:
            await join_wan(two, dev)

    assert caplog.text.count(WARNING) == 1


async def test_a_dev_agent_with_normal_timings_does_not_warn(caplog):
    async with server("dev", "dc1", dev=True, pool={"probe_interval": 1}) as dev, running() as a:
        await join(a, dev)

    assert WARNING not in caplog.text
