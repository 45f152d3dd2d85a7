"""The manual's restore of an etcd snapshot, with the real etcd and etcdctl."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.etcd import etcd_cluster, opened, put, swap_disk
from tests.support.pages import blocks, section
from tests.support.prerequisites import require

pytestmark = pytest.mark.system


async def shell(command, folder):
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    return await asyncio.to_thread(
        subprocess.run,
        ["sh", "-c", command],
        cwd=folder,
        env=os.environ | {"PATH": path},
        capture_output=True,
        text=True,
    )


async def test_the_steps_stop_at_an_empty_etcd_and_finish_a_restored_one(tmp_path):
    restore, finish = blocks("sh", section("reference/servers", "Restore a snapshot of etcd"))
    etcdctl = str(require("etcdctl"))
    restore = restore.replace("etcdctl", etcdctl)
    async with etcd_cluster(tmp_path) as etcd:
        (member,) = etcd.members
        finish = finish.replace("URL", etcd.url())
        async with opened(etcd.url()) as store:
            await store.write(put("k", b"saved"))
            save = f"{etcdctl} --endpoints={member.address} snapshot save snapshot.db"
            (await shell(save, tmp_path)).check_returncode()
            lost = await store.write(put("k", b"lost"))

        forgetful = restore.replace("--data-dir=ETCD_DATA_DIR", "")
        (await shell(forgetful, tmp_path)).check_returncode()
        await swap_disk(etcd, keep_as="old")
        stopped = await shell(finish, tmp_path)
        assert (stopped.returncode, stopped.stdout) == (1, "")
        assert "etcd has no complete store" in stopped.stderr

        right = restore.replace("ETCD_DATA_DIR", str(member.folder / "restored"))
        (await shell(right, tmp_path)).check_returncode()
        await swap_disk(etcd, keep_as="empty", use="restored")
        finished = await shell(finish, tmp_path)
        assert (finished.returncode, finished.stderr) == (0, "")
        assert not list(tmp_path.glob("check.db*"))
        async with opened(etcd.url()) as store:
            entry = store.keys.get("k")
            assert entry.value == b"saved"
            assert entry.modify_index > lost.index
