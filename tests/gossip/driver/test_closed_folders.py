"""A member whose user may not reach its stored files does not take them for absent."""

import asyncio

import pytest

from gossip import Cluster, Config, ConfigError
from tests.support.agents import eventually

KEY = bytes(range(16))


def member(log, keys=(), **files):
    config = Config.local("a", bind="127.0.0.1", port=0, keys=keys)
    return Cluster(config, event_log=log, **files)


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture
def log(tmp_path):
    return tmp_path / "events" / "log"


@pytest.mark.virtual_time
async def test_files_in_a_closed_folder_are_kept_when_it_opens(log, forbid, caplog):
    handled = []

    async def handle(event):
        handled.append(event.payload)

    async with member(log) as first:
        first.on_event("deploy", handle)
        await first.fire("deploy", b"handled")
        await eventually(lambda: handled)
    async with member(log) as without_handler:
        await without_handler.fire("deploy", b"waiting")
    stored = contents(log.parent)

    forbid(log.parent)  # as after a restore by root
    async with member(log) as locked_out:
        locked_out.on_event("deploy", handle)
        await locked_out.fire("deploy", b"closed")
        await eventually(lambda: b"closed" in handled)
        log.parent.chmod(0o700)
        await asyncio.sleep(60)  # virtual, and beyond every retry of a write
        await locked_out.fire("deploy", b"opened")
        await eventually(lambda: b"opened" in handled)

    assert contents(log.parent) == stored
    assert "events stay in memory" in caplog.text
    assert "cannot read the handlers' cursors" in caplog.text
    async with member(log) as last:
        last.on_event("deploy", handle)
        await eventually(lambda: b"waiting" in handled)
    assert handled == [b"handled", b"closed", b"opened", b"waiting"]


@pytest.mark.virtual_time
async def test_a_new_log_is_created_once_its_folder_is_writable(log, forbid):
    log.parent.mkdir(0o700)
    forbid(log.parent, 0o500)
    async with member(log) as first:
        await first.fire("deploy", b"early")
        assert not log.exists()
        log.parent.chmod(0o700)
        await asyncio.sleep(60)

    async with member(log) as second:
        assert [event.payload for event in second.feed.read()] == [b"early"]


async def test_an_unreadable_record_does_not_excuse_a_lost_keyring(log, tmp_path, forbid):
    keyring = tmp_path / "keyring"
    async with member(log, keys=(KEY,), keyring_file=keyring):
        pass
    keyring.unlink()
    forbid(log.with_name("log.owner"))

    with pytest.raises(ConfigError, match=r"cannot read .*log\.owner: Permission denied"):
        async with member(log, keyring_file=keyring):
            pass
    async with member(log, keys=(KEY,), keyring_file=keyring) as with_its_key:
        assert with_its_key.gossip_keys()
