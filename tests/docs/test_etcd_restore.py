"""The manual's restore of an etcd snapshot, with the real etcd and etcdctl."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from agent.store.etcd.client import span
from simulations.local.wait import eventually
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


def steps():
    """Return the commands that restore, check and finish."""
    restore, check, finish = blocks(
        "sh", section("reference/servers", "Restore a snapshot of etcd")
    )
    return restore.replace("etcdctl", str(require("etcdctl"))), check, finish


async def all_serve(etcd):
    async def all_answer():
        answers = [await member.call("kv/range", span(b"any")) for member in etcd.members]
        return all("header" in answer for answer in answers)

    await eventually(all_answer, within=60, what=etcd.members[-1].process.tail)


async def save_a_key(etcd, folder):
    """Write snapshot.db, and return a later write."""
    save = f"{require('etcdctl')} --endpoints={etcd.members[0].address} snapshot save snapshot.db"
    async with opened(etcd.url()) as store:
        await store.write(put("k", b"saved"))
        (await shell(save, folder)).check_returncode()
        return await store.write(put("k", b"lost"))


async def test_the_steps_stop_at_an_empty_etcd_and_finish_a_restored_one(tmp_path):
    restore, check, finish = steps()
    async with etcd_cluster(tmp_path) as etcd:
        (member,) = etcd.members
        check = check.replace("MEMBER:2379", member.address)
        finish = finish.replace("URL", etcd.url())
        lost = await save_a_key(etcd, tmp_path)

        forgetful = restore.replace("--data-dir=ETCD_DATA_DIR", "")
        (await shell(forgetful, tmp_path)).check_returncode()
        await swap_disk(etcd, keep_as="old")
        stopped = await shell(check, tmp_path)
        assert (stopped.returncode, stopped.stdout) == (1, "")
        assert "etcd has no complete store" in stopped.stderr

        refused = await shell(finish, tmp_path)  # by mistake
        assert (refused.returncode, refused.stdout) == (1, "")
        assert "as after a failed restore" in refused.stderr
        async with opened(etcd.url()):  # a new server begins a store
            pass
        assert (await shell(finish, tmp_path)).returncode == 1
        assert "keys: 0," in (await shell(check, tmp_path)).stdout

        right = restore.replace("ETCD_DATA_DIR", str(member.folder / "restored"))
        (await shell(right, tmp_path)).check_returncode()
        await swap_disk(etcd, keep_as="empty", use="restored")
        assert "keys: 1," in (await shell(check, tmp_path)).stdout
        finished = await shell(finish, tmp_path)
        assert (finished.returncode, finished.stderr) == (0, "")
        assert not list(tmp_path.glob("check.db*"))
        async with opened(etcd.url()) as store:
            entry = store.keys.get("k")
            assert entry.value == b"saved"
            assert entry.modify_index > lost.index


async def test_the_check_finds_the_one_member_that_was_not_restored(tmp_path):
    restore, check, _ = steps()
    async with etcd_cluster(tmp_path, 3) as etcd:
        await all_serve(etcd)
        await save_a_key(etcd, tmp_path)
        listed = await etcd.members[0].call("cluster/member/list")
        peers = {one["name"]: one["peerURLs"][0] for one in listed["members"]}
        cluster = ",".join(f"{name}={url}" for name, url in peers.items())
        for member in etcd.members:
            await member.process.kill()
            (member.folder / "data").rename(member.folder / "old")
        for member in etcd.members[:2]:
            own = f"--name={member.name} --initial-advertise-peer-urls={peers[member.name]}"
            command = restore.replace("ETCD_DATA_DIR", f"data --initial-cluster={cluster} {own}")
            command = command.replace("snapshot.db", str(tmp_path / "snapshot.db"))
            (await shell(command, member.folder)).check_returncode()
        for member in etcd.members:
            await member.process.start()
        await all_serve(etcd)

        *restored, forgotten = [
            await shell(check.replace("MEMBER:2379", member.address), tmp_path)
            for member in etcd.members
        ]

    assert all("keys: 1," in one.stdout for one in restored)
    assert forgotten.returncode == 1
    assert "etcd has no complete store" in forgotten.stderr
