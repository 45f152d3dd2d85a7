"""``gossip event -retry-failed`` in a pool with an agent of the previous release."""

from contextlib import AsyncExitStack
from uuid import uuid4

import pytest

from tests.support.rollouts import WITHIN, Pool

pytestmark = pytest.mark.interop


async def test_its_member_repeats_the_handler_but_its_agent_cannot_lead_a_retry(
    previous_release, ports, tmp_path
):
    job = f"gossip event -where=app=web -batch=1 -wait={WITHIN}s -retain -id={uuid4()} deploy v2"
    async with AsyncExitStack() as stack:
        pool = Pool(tmp_path, ports, stack, at="new")
        await pool.add("new")
        await pool.add("old", command=previous_release)
        await pool.join()
        (tmp_path / "old.broken").touch()
        assert (await pool.run(job))[0] == 2
        (tmp_path / "old.broken").unlink()

        status, output = await pool.run(f"{job} -retry-failed", at="old")
        assert (status, "old runs an earlier release" in output) == (1, True), output

        status, output = await pool.run(f"{job} -retry-failed")
        assert (status, "Retained: " in output) == (0, True), output
        assert (await pool.run(job, at="old"))[0] == 0
        assert (await pool.run("gossip receipts deploy", at="old"))[0] == 0
        assert pool.ran() == {"new": ["v2"], "old": ["v2", "v2"]}
