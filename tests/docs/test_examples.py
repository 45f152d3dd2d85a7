"""Runs the recipes in docs/examples/."""

import asyncio
import base64
import os
import signal
import sys
from functools import partial

import pytest

from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.own_network import run_in_own_network
from tests.support.pages import ROOT, commands, section
from tests.support.port_ranges import take_range
from tests.support.prerequisites import require_program

WORKERS = 3


@pytest.mark.system
@pytest.mark.timeout(320)
def test_the_kubernetes_and_systemd_recipes() -> None:
    require_program("hostname", "mount", "setpriv", "unshare")
    run_in_own_network("router", "tests/docs/deployment_cases.py", within=300)


class Service:
    """The ASGI example under uvicorn, started with the documented command."""

    def __init__(self, folder, ports):
        (command,) = commands("uvicorn", section("reference/workers", "Workers of a web service"))
        self.http, self.seed_port = ("127.0.0.1", ports.take()), take_range(ports, 32)[0]
        (folder / "key").write_bytes(base64.b64encode(bytes(32)))
        patience = "--timeout-worker-healthcheck=60"  # a busy machine starts a worker slowly
        self.process = Process(
            "uvicorn",
            [sys.executable, "-m", *command, f"--port={self.http[1]}", "--no-access-log", patience],
            log=folder / "log",
            environment={
                "PYTHONPATH": str(ROOT / "docs" / "examples"),
                "POOL_SEED_PORT": str(self.seed_port),
                "POOL_KEY_FILE": "key",
            },
            enter=lambda: os.chdir(folder),
        )

    async def all_answer(self, path, condition, within=60):
        """Wait until the latest answers of all workers meet a condition, and return them."""
        latest = {}

        async def met():
            # The kernel chooses the worker, and only a burst reaches all of them.
            burst = [request(self.http, "GET", path) for _ in range(12)]
            for answer in await asyncio.gather(*burst, return_exceptions=True):
                if isinstance(answer, BaseException):
                    raise answer
                latest[answer.json()["worker"]] = answer.json()
            return len(latest) == WORKERS and all(map(condition, latest.values()))

        await eventually(
            met, within=within, what=lambda: f"{latest}{self.process.tail()}", every=0.1
        )
        return latest

    async def works_as_one(self, value, without=None):
        """Check that all workers see each other and share the keys. Return each one's status."""
        workers = await self.all_answer(
            "/status", lambda s: len(s["members"]) == WORKERS and without not in s["members"], 120
        )
        keys = [f"{value}-{number}" for number in range(60)]

        async def stored(key):  # on a busy machine, an owner may miss the service's timeout
            return (await request(self.http, "PUT", f"/items/{key}", value.encode())).status == 200

        for key in keys:
            await eventually(partial(stored, key), within=60, what=f"{key} is stored")
        await self.all_answer(f"/items/{keys[0]}", lambda item: item.get("value") == value)

        def divided(answer):
            shares = [set(share) & set(keys) for share in answer.get("keys", {}).values()]
            return sum(map(bool, shares)) == WORKERS and sum(map(len, shares)) == len(keys)

        await self.all_answer("/keys", divided)
        return workers.values()


@pytest.mark.timeout(300)
async def test_the_asgi_service_recovers_from_the_death_of_its_seed(tmp_path) -> None:
    with Ports() as ports:
        service = Service(tmp_path, ports)
        async with service.process:
            workers = await service.works_as_one("first")
            (seed,) = (worker for worker in workers if worker["port"] == service.seed_port)

            os.kill(seed["pid"], signal.SIGKILL)

            workers = await service.works_as_one("second", without=seed["worker"])
            assert service.seed_port in [worker["port"] for worker in workers]
            await service.process.stop(30)

    log = (tmp_path / "log").read_text()
    assert log.count("Application shutdown complete") == WORKERS, log
    assert "Traceback" not in log
