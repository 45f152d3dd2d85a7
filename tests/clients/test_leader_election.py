"""The two workers of docs/examples/election/, run unchanged."""

import sys
lazy from pathlib import Path

import pytest

from simulations.local.process import Process
from simulations.local.wait import eventually
from tests import ROOT
lazy from tests.support.clients import Pool

pytestmark = [pytest.mark.slow, pytest.mark.asyncio(loop_scope="module")]


@pytest.mark.parametrize("example", ["with_py_consul.py", "with_http.py"])
async def test_one_worker_leads_and_the_other_takes_over(
    example: str, pool: Pool, tmp_path: Path
) -> None:
    program = ROOT / "docs/examples/election" / example

    def worker(name: str) -> Process:
        argv = sys.executable, "-u", str(program), name
        environment = {"CONSUL_HTTP_ADDR": pool.address}
        return Process(name, argv, log=tmp_path / name, environment=environment)

    async def reports(process: Process, role: str, leader: bytes) -> None:
        await eventually(lambda: process.tail().endswith(role), within=20, what=process.tail)
        assert (await pool.server.call("GET", "/v1/kv/jobs/result?raw")).body == leader

    async with worker("a") as a:
        await reports(a, "leading", b"a")
        async with worker("b") as b:
            await reports(b, "following", b"a")

            a.pause()  # destroying its session saves the wait for the TTL
            (lock,) = (await pool.server.call("GET", "/v1/kv/jobs/leader")).json()
            await pool.server.call("PUT", f"/v1/session/destroy/{lock['Session']}")
            await reports(b, "leading", b"b")
            a.resume()
            await reports(a, "following", b"b")

            assert await b.stop() == 0
        await reports(a, "leading", b"a")
        assert await a.stop() == 0
    assert (await pool.server.call("GET", "/v1/session/list")).json() == []
