"""A reload beside a registration that waits for the disk, and beside a stop."""

import asyncio
import json
import threading
from contextlib import asynccontextmanager

import pytest

from agent.config.parse import parse
from agent.daemon.reload import take_over
from agent.http import listener
from agent.local import files
from gossip.errors import GossipError
from tests.support.agents import eventually, running

pytestmark = pytest.mark.slow

TTL = {"Name": "beat", "TTL": "1h"}
SCRIPT = {"Name": "job", "Args": ["true"], "Interval": "1h"}
IN_FILE = parse(["-dev", '-hcl=service { name="web" } check { name="beat" ttl="1h" }'])
DEFINED = {"services": IN_FILE.services, "checks": IN_FILE.checks}


class Disk:
    """Holds the writes of registrations until `resume` is called."""

    def __init__(self, monkeypatch):
        self.is_waited_for = False
        self._resumed = threading.Event()
        self._write = files.write_private
        monkeypatch.setattr(files, "write_private", self._write_later)

    def resume(self):
        self._resumed.set()

    def _write_later(self, path, data):
        self.is_waited_for = True
        self._resumed.wait(60)
        self._write(path, data)


@pytest.fixture
def disk(monkeypatch):
    disk = Disk(monkeypatch)
    yield disk
    disk.resume()


async def register(one, kind, body):
    return (await one.put(f"/v1/agent/{kind}/register", json.dumps(body).encode())).status


async def listed(one, kind):
    return (await one.get(f"/v1/agent/{kind}s")).json


async def begin_reload(one, **changes):
    """Return a reload that has got as far as it can. It reads no file, so that takes one step."""
    reloading = asyncio.create_task(take_over(one.agent, one.agent.config.replace(**changes)))
    await asyncio.sleep(0)
    return reloading


@asynccontextmanager
async def saving(one, disk, kind, body):
    """A registration that is stuck on the disk during the block, and then gets 200."""
    registering = asyncio.create_task(register(one, kind, body))
    await eventually(lambda: disk.is_waited_for)
    try:
        yield
    finally:
        disk.resume()
        status = await registering
    assert status == 200


@pytest.mark.parametrize(("kind", "body"), [("service", {"Name": "web"}), ("check", TTL)])
async def test_a_definition_that_moves_from_a_file_survives_a_restart(tmp_path, disk, kind, body):
    async with running(data_dir=str(tmp_path), **DEFINED) as one:
        async with saving(one, disk, kind, body):
            reloading = await begin_reload(one, services=(), checks=())
        await reloading
        assert list(await listed(one, kind)) == [body["Name"]]

    async with running(data_dir=str(tmp_path)) as one:
        assert list(await listed(one, kind)) == [body["Name"]]


@pytest.mark.parametrize(
    ("kind", "body"), [("service", {"Name": "web", "Check": SCRIPT}), ("check", SCRIPT)]
)
async def test_no_script_check_runs_after_the_reload_that_forbids_it(tmp_path, disk, kind, body):
    settings = {"data_dir": str(tmp_path), "enable_script_checks": True}
    async with running(**settings) as one:
        async with saving(one, disk, kind, body):
            reloading = await begin_reload(one, enable_script_checks=False)
        await reloading
        (check,) = (await listed(one, "check")).values()
        assert (check["Type"], check["Status"]) == ("unusable", "critical")
        assert [check.runner for check in one.agent.local.checks] == [None]
        assert await register(one, kind, body) != 200

    async with running(**settings) as one:
        (check,) = (await listed(one, "check")).values()
        assert check["Type"] == "script"


async def test_a_slow_certificate_holds_up_no_registration(monkeypatch):
    async with running() as one:
        is_read = asyncio.Event()

        async def read_slowly(_config):
            await is_read.wait()

        monkeypatch.setattr(one.agent, "read_certificates", read_slowly)
        reloading = await begin_reload(one)

        assert await register(one, "check", TTL) == 200

        assert not reloading.done()
        is_read.set()
        await reloading


async def test_a_ttl_check_that_is_registered_anew_keeps_its_status(tmp_path):
    async with running(data_dir=str(tmp_path), **DEFINED) as one:
        await take_over(one.agent, one.agent.config.replace(checks=()))
        assert await register(one, "check", TTL) == 200
        assert (await one.put("/v1/agent/check/deregister/beat")).status == 200
        assert await register(one, "check", TTL | {"Status": "warning"}) == 200
        await take_over(one.agent, one.agent.config)
        assert (await listed(one, "check"))["beat"]["Status"] == "warning"

    async with running(data_dir=str(tmp_path)) as one:
        assert (await listed(one, "check"))["beat"]["Status"] == "warning"


async def test_a_reload_that_changes_nothing_starts_no_sync(monkeypatch):
    async with running(**DEFINED) as one:
        syncs = []
        monkeypatch.setattr(one.agent.sync, "compare_soon", lambda: syncs.append("full"))
        version = one.agent.local.changes.version

        await take_over(one.agent, one.agent.config)

        assert (syncs, one.agent.local.changes.version) == ([], version)


async def test_checks_and_the_sync_go_on_while_a_reload_waits(disk):
    async with running(server=True, bootstrap=True, **DEFINED) as one:

        async def is_passing():
            checks = (await one.get("/v1/health/state/passing")).json
            return "beat" in [check["CheckID"] for check in checks]

        await eventually(lambda: one.agent.leads)
        async with saving(one, disk, "service", {"Name": "db"}):
            reloading = await begin_reload(one)
            assert (await one.put("/v1/agent/check/pass/beat")).status == 200
            await eventually(is_passing)
            assert not reloading.done()
        await reloading


async def test_a_stop_runs_all_its_steps_while_a_reload_waits(disk, monkeypatch, caplog):
    monkeypatch.setattr(files, "CLOSE_WAIT", 0.01)
    monkeypatch.setattr(listener, "SHUTDOWN_TIMEOUT", 0.01)
    closed = []
    async with asyncio.timeout(30), running() as one:
        registering = asyncio.create_task(register(one, "service", {"Name": "db"}))
        await eventually(lambda: disk.is_waited_for)
        reloading = await begin_reload(one, **DEFINED)
        close = one.agent.rollouts.close  # a client's last step
        monkeypatch.setattr(one.agent.rollouts, "close", lambda: closed.append(True) or close())

    assert closed
    assert "shut down before all registrations were saved" in caplog.text
    for write in one.http.dispatcher.writes:
        write.cancel()  # as the end of the loop does; this frees the lock
    with pytest.raises(GossipError, match="the agent is stopping"):
        await reloading
    assert one.agent.local.services == {}
    await asyncio.gather(registering, return_exceptions=True)
