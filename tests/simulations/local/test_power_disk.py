"""The disk that loses its power. Each case runs in a child, which has mounts of its own.

No test lets the shutdown call reach anything but an image that the test made.
"""

import asyncio
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from simulations.local import power_disk
from simulations.local.wait import eventually
from tests import ROOT
from tests.support.prerequisites import require_power_disks

pytestmark = pytest.mark.system

PREFACE = """
import os, pathlib, subprocess, sys
import pytest
from simulations.local import power_disk
from simulations.local.power_disk import PowerDisk, private_mounts

here = pathlib.Path(sys.argv[1])
"""
WITH_A_DISK = """
private_mounts()
disk = PowerDisk(here / "one", 64 << 20)
"""


def command(folder, program, *, setup=WITH_A_DISK):
    require_power_disks()
    return [sys.executable, "-c", PREFACE + setup + textwrap.dedent(program), str(folder)]


def run(folder, program, **options):
    line = command(folder, program, **options)
    done = subprocess.run(line, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def images_in(folder):
    found = []
    for path in Path("/sys/block").glob("loop*/loop/backing_file"):
        try:
            found.append(path.read_text())
        except OSError:  # it was freed meanwhile
            continue
    return [name for name in found if name.startswith(f"{folder}/")]


def test_a_cut_keeps_what_was_synced_and_drops_the_rest(tmp_path):
    program = """
        for round in "12":
            with (disk.folder / "log").open("a") as file:
                file.write(f"synced{round} ")
                file.flush()
                os.fsync(file.fileno())
                file.write(f"unsynced{round} ")
            (disk.folder / "new").touch()
            disk.cut()
            disk.restore()
        print((disk.folder / "log").read_text(), *os.listdir(disk.folder))
    """
    assert run(tmp_path, program) == ["synced1", "synced2", "log"]


@pytest.mark.parametrize("swapped", [["_root"], ["_root", "_device"], ["_image"]])
def test_the_cut_refuses_a_file_system_that_is_on_another_image(tmp_path, swapped):
    program = f"""
        other = PowerDisk(here / "other", 64 << 20)
        for name in {swapped}:
            setattr(disk, name, getattr(other, name))
        with pytest.raises(OSError, match="not on the image that this run made"):
            disk.cut()
        for folder in (disk.folder, other.folder):
            print((folder / "file").write_text("alive"))
    """
    assert run(tmp_path, program) == ["5", "5"]


def test_the_cut_follows_its_descriptor_when_another_disk_covers_the_folder(tmp_path):
    program = """
        cover = PowerDisk(disk.folder, 64 << 20)
        disk.cut()
        print((cover.folder / "file").write_text("alive"))
        cover.close()
        with pytest.raises(OSError, match="Input/output error"):
            (disk.folder / "file").write_text("stopped")
    """
    assert run(tmp_path, program) == ["5"]


def test_a_closed_disk_makes_no_call(tmp_path):
    program = """
        disk.close()
        power_disk.fcntl.ioctl = print
        with pytest.raises(OSError, match="is not mounted"):
            disk.cut()
    """
    assert run(tmp_path, program) == []


def test_nothing_is_mounted_outside_a_private_namespace(tmp_path):
    program = """
        with pytest.raises(OSError, match="no private mount namespace"):
            PowerDisk(here / "one", 64 << 20)
        print(os.path.ismount(here / "one"))
    """
    assert run(tmp_path, program, setup="") == ["False"]


def test_a_survivor_that_holds_the_disk_is_reported(tmp_path):
    program = """
        power_disk.RELEASE_WITHIN = 0
        with (disk.folder / "held").open("w"):
            disk.cut()
            with pytest.raises(OSError, match="survived the power cut still uses"):
                disk.restore()
        power_disk.RELEASE_WITHIN = 10
        disk.restore()
        print(os.path.ismount(disk.folder))
    """
    assert run(tmp_path, program) == ["True"]


async def test_no_mount_loop_device_or_image_outlives_a_killed_owner(tmp_path):
    line = command(tmp_path, "print('ready', flush=True); input()")
    pipe = subprocess.PIPE
    owner = await asyncio.create_subprocess_exec(*line, cwd=ROOT, stdin=pipe, stdout=pipe)
    try:
        assert await asyncio.wait_for(owner.stdout.readline(), 60) == b"ready\n"
        assert len(images_in(tmp_path)) == 1
        assert not (tmp_path / "one").is_mount()
    finally:
        owner.kill()
        await owner.communicate()

    await eventually(lambda: not images_in(tmp_path), within=30, what="the loop device is free")
    assert list(tmp_path.rglob("*")) == [tmp_path / "one"]


def test_a_user_who_is_not_root_is_told_so(monkeypatch):
    monkeypatch.setattr(power_disk.os, "geteuid", lambda: 1000)
    with pytest.raises(OSError, match="needs root"):
        power_disk.check_power_disks()


def test_a_machine_without_loop_devices_is_told_so(monkeypatch, tmp_path):
    monkeypatch.setattr(power_disk.os, "geteuid", lambda: 0)
    monkeypatch.setattr(power_disk, "_mkfs", lambda: "mkfs.ext4")
    monkeypatch.setattr(power_disk, "_LOOP_CONTROL", str(tmp_path / "missing"))
    with pytest.raises(OSError, match="needs loop devices"):
        power_disk.check_power_disks()
