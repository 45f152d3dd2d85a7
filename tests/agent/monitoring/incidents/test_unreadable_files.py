"""An agent runs without a stored file that it may not read, and leaves the file as it is."""

import asyncio
import logging

import pytest

pytestmark = pytest.mark.slow

REPAIR = "let this user read it, and restart"


@pytest.fixture
def warnings(caplog, monkeypatch):
    """The warnings of unreadable files. The fleet replaces the handlers of the root logger."""
    monkeypatch.setattr(logging.getLogger("gossip.system.unreadable"), "handlers", [caplog.handler])
    return caplog


@pytest.mark.parametrize("name", ["notifications.json", "reported-checks", "past-troubles"])
def test_the_file_is_named_and_not_replaced_even_after_its_repair(play, forbid, warnings, name):
    async def story(pool, fleet):
        await pool.fail("a")
        assert await pool.told() == ["open a"]
        await fleet.stop("a")
        file = fleet.disks.folder("a") / name
        stored = file.read_bytes()
        forbid(file)

        await fleet.start("a")
        file.chmod(0o600)
        await pool.repair("a")
        await pool.told(600)
        await pool.fail("a")
        assert await pool.told(120) == ["open a"]
        await fleet.stop("a")

        assert file.read_bytes() == stored
        assert f'{REPAIR} file={file} error="Permission denied"' in warnings.text

    play(story, names="ab")


def test_a_hold_is_named_and_resumes_after_its_repair(play, forbid, warnings):
    async def story(pool, fleet):
        await pool.put("a", "maintenance?enable=true&for=2h")
        await fleet.stop("a")
        file = fleet.disks.folder("a") / "hold"
        forbid(file)

        await fleet.start("a")
        await asyncio.sleep(60)
        assert f"{REPAIR} file={file}" in warnings.text
        await fleet.stop("a")
        file.chmod(0o600)
        await fleet.start("a")

        assert fleet.monitor("a").agent.absence.is_holding

    play(story, names="ab")
