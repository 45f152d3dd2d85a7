"""No write is confirmed and then lost because the catalog's file was moved, deleted or replaced."""

import gc
import shutil
import sqlite3
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from agent.store.catalog_file import CatalogFile
from agent.store.engine import Committed
from agent.store.sqlite import Database
from agent.store.transfer import read_file
from gossip.errors import ConfigError
from tests.support.agents import eventually, running
from tests.support.etcd import put
from tests.support.forwarding import SERVER

pytestmark = pytest.mark.slow


def rename(data, other):
    data.rename(other)
    return other


def rename_and_link(data, other):
    data.symlink_to(rename(data, other))
    return data


def copy_delete_and_link(data, other):
    shutil.copytree(data, other)
    shutil.rmtree(data)
    data.symlink_to(other)
    return data


def replace_the_file(data, other):
    (file,) = data.rglob("catalog.db")
    shutil.copy(file, other)
    other.replace(file)
    return data


def rename_and_copy_back(data, other):
    shutil.copytree(rename(data, other), data)
    return data


def delete(data, _other):
    shutil.rmtree(data)


def server(data):
    return running("one", bootstrap=True, data_dir=str(data), **SERVER)


@pytest.mark.parametrize(
    ("change", "status"),
    [
        (rename, 200),
        (rename_and_link, 200),
        (copy_delete_and_link, 500),
        (replace_the_file, 500),
        (rename_and_copy_back, 500),
        (delete, 500),
    ],
)
async def test_a_write_is_kept_or_refused(tmp_path, change, status):
    (data := tmp_path / "data").mkdir(0o700)
    async with server(data) as one:
        await eventually(lambda: one.store.engine.copies.copied is not None)
        await eventually(lambda: one.store.catalog.instances("consul"))
        assert (await one.put("/v1/kv/before")).status == 200
        kept_in = change(data, tmp_path / "other")

        answer = await one.put("/v1/kv/after")

        assert answer.status == status
        assert ("deleted or replaced" in answer.text) == (status == 500)
        assert (await one.get("/v1/kv/before")).status == 200
    if kept_in is not None:
        async with server(kept_in) as again:
            keys = (await again.get("/v1/kv/?keys")).json
        assert keys == (["after", "before"] if status == 200 else ["before"])


def keys_after_a_kill(path, folder):
    """Return the keys that a start would find if the process ended now."""
    subprocess.run(["cp", "-a", path.parent, folder], check=True)  # our close would drop the locks
    (folder / "catalog.db-shm").unlink(missing_ok=True)
    return [one.key for one in read_file(folder / path.name).entries]


@pytest.mark.parametrize("ending", ["kill", "stop", "stop during a backup"])
def test_a_deleted_log_loses_no_confirmed_write(tmp_path, ending):
    path = tmp_path / "data/catalog.db"
    with closing(Database(path)) as database:
        database.open()
        database.commit([put("before")])
        with closing(database.file.connect()) as backup:
            backup.execute("SELECT * FROM last").fetchall()
            if ending != "stop during a backup":
                backup.close()
            path.with_name("catalog.db-wal").unlink()

            if ending == "kill":
                (refusal,) = database.commit([put("after")])
                assert "log was deleted; restart the server" in str(refusal)
            else:
                database.close()

            assert keys_after_a_kill(path, tmp_path / "left") == ["before"]
    with closing(Database(path)) as restarted:
        assert [one.key for one in restarted.open().entries] == ["before"]
        assert isinstance(restarted.commit([put("after")])[0], Committed)


def test_a_catalog_without_room_for_its_index_names_the_full_disk(tmp_path):
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = sqlite3.SQLITE_IOERR_SHMSIZE
    with (
        pytest.raises(ConfigError, match="disk I/O error; the disk may be full"),
        CatalogFile(tmp_path / "catalog.db").reading(),
    ):
        raise error


def test_a_catalog_that_a_stuck_store_has_left_open_is_collected_in_silence(tmp_path):
    """Any warning but SQLite's own fails the test."""
    descriptors = len(list(Path("/dev/fd").iterdir()))
    Database(tmp_path / "catalog.db").open()
    gc.collect()
    assert len(list(Path("/dev/fd").iterdir())) <= descriptors
