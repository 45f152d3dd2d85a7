import asyncio

import pytest

from simulations.virtual import VirtualLoop
from tests.agent.incidents.fleet import Fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import Record
from tests.agent.monitoring.incidents.checked_pool import DELAY, Pool


@pytest.fixture
def play(tmp_path):
    def run(
        story,
        *,
        names="abc",
        server=None,
        expects_back=True,
        limit=3600.0,
        prepare=None,
        **settings,
    ):
        plan = Plan(1, tuple(names), (), server, expects_back=expects_back, report_delay=DELAY)
        record = Record(plan)
        loop = VirtualLoop(1, limit=limit)
        fleet = Fleet(loop, record, tmp_path)
        fleet.settings |= settings
        if prepare:
            prepare(fleet)

        async def main():
            pool = Pool(fleet)
            await fleet.listen()
            try:
                for name in names:
                    await fleet.start(name)
                    await pool.add(name)
                await asyncio.sleep(10)
                await story(pool, fleet)
            finally:
                await fleet.close()

        with fleet.simulated(), asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(main())
        assert not record.errors

    return run
