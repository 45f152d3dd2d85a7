"""The bench of blocking queries: every case runs on a real server."""

import pytest

from simulations.bench.blocking import CASES, compare, parse

pytestmark = pytest.mark.slow


async def test_each_case_has_a_slowest_ack():
    report = await compare(parse(["-systems", "agent", "-queries", "20"]))

    assert all(report.value(name, "ack", "agent") > 0 for name in CASES)
