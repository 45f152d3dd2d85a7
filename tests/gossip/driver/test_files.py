"""Writing private files: what is on the disk after a crash, and what others can see of it."""

import errno
import os
from pathlib import Path

import pytest

from gossip.system.files import make_private_folder, remove_unfinished, write_private


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """What was synced so far, by its path."""

    found: list[Path] = []
    sync = os.fsync

    def watched(descriptor: int) -> None:
        found.append(Path(f"/proc/self/fd/{descriptor}").readlink())
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", watched)
    return found


def test_every_folder_that_is_made_is_private_and_synced_into_its_parent(
    tmp_path: Path, synced: list[Path]
) -> None:
    before = os.umask(0o022)
    try:
        write_private(tmp_path / "a" / "b" / "file", b"x")
    finally:
        os.umask(before)

    assert (tmp_path / "a").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "a" / "b").stat().st_mode & 0o777 == 0o700
    assert synced[:2] == [tmp_path, tmp_path / "a"]
    assert synced[-1] == tmp_path / "a" / "b"


def test_a_folder_that_exists_costs_no_sync_and_keeps_its_mode(
    tmp_path: Path, synced: list[Path]
) -> None:
    tmp_path.chmod(0o755)
    make_private_folder(tmp_path)
    assert synced == []
    assert tmp_path.stat().st_mode & 0o777 == 0o755


def fail_syncs_of_folders(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    def sync(descriptor: int) -> None:
        if Path(f"/proc/self/fd/{descriptor}").is_dir():
            raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", sync)


@pytest.mark.parametrize("refusal", ["EINVAL", "ENOTSUP", "ENOSYS", "EBADF", "EACCES", "EPERM"])
def test_folders_that_cannot_be_synced_are_made_and_written_to(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, refusal: str
) -> None:
    fail_syncs_of_folders(monkeypatch, getattr(errno, refusal))
    write_private(tmp_path / "new" / "data" / "node-id", b"x")
    assert (tmp_path / "new" / "data" / "node-id").read_bytes() == b"x"


def test_a_disk_that_fails_in_the_sync_of_a_folder_fails_the_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_syncs_of_folders(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        write_private(tmp_path / "file", b"x")


def test_a_file_in_the_way_of_a_folder_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to(tmp_path / "nowhere")
    for path in (tmp_path / "file", tmp_path / "file" / "folder", tmp_path / "link"):
        with pytest.raises(OSError, match=r"exists|Not a directory"):
            make_private_folder(path)


def test_a_write_that_is_killed_leaves_a_file_that_is_found_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "local.keyring"
    write_private(path, b"old")

    def killed(_descriptor: int) -> None:
        raise SystemExit  # nothing is cleaned up

    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", killed)
        with pytest.raises(SystemExit):
            write_private(path, b"new")
    (left,) = (file for file in tmp_path.iterdir() if file != path)
    assert left.stat().st_mode & 0o777 == 0o600
    remove_unfinished(tmp_path, "other.keyring")
    assert left.exists()
    remove_unfinished(tmp_path, "local.keyring")

    assert list(tmp_path.iterdir()) == [path]
    assert path.read_bytes() == b"old"


def test_only_unfinished_files_are_removed(tmp_path: Path) -> None:
    kept = [
        "local.keyring",
        ".local.keyring",
        ".local.keyring.original",
        ".hidden",
        "a.123",
        ".123",
        ".env.20260101",
        ".zcompdump-host-5.9",
        ".web.json.1",
    ]
    gone = [
        ".local.keyring.4711",
        ".remote.keyring.4711",
        f".{'0f' * 32}.4711",
        ".node-id.0123abcd.new",
    ]  # all but the last as 0.1.0 named them
    for name in (*kept, *gone):
        (tmp_path / name).touch()
    (tmp_path / ".folder.123").mkdir()

    remove_unfinished(tmp_path)

    assert {path.name for path in tmp_path.iterdir()} == {*kept, ".folder.123"}
    remove_unfinished(tmp_path / "missing")


def test_a_write_in_progress_is_not_taken_for_a_left_over_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sync = os.fsync

    def beside_another_start(descriptor: int) -> None:
        remove_unfinished(tmp_path)
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", beside_another_start)
    write_private(tmp_path / "keys", b"new")
    assert (tmp_path / "keys").read_bytes() == b"new"


class Mac:
    """Stands in for the request F_FULLFSYNC, which Linux lacks."""

    REQUEST = 51

    def __init__(self) -> None:
        self.error = 0
        self.flushed: list[Path] = []

    def fcntl(self, descriptor: int, request: int) -> None:
        assert request == self.REQUEST
        if self.error:
            raise OSError(self.error, os.strerror(self.error))
        self.flushed.append(Path(f"/proc/self/fd/{descriptor}").readlink())


@pytest.fixture
def mac(monkeypatch: pytest.MonkeyPatch) -> Mac:
    mac = Mac()
    monkeypatch.setattr("gossip.system.files.FULL_SYNC", mac.REQUEST)
    monkeypatch.setattr("fcntl.fcntl", mac.fcntl)
    return mac


def test_macos_flushes_the_drive_for_a_file_and_its_folder(
    tmp_path: Path, mac: Mac, synced: list[Path]
) -> None:
    write_private(tmp_path / "file", b"x")

    file, folder = mac.flushed
    assert file.name.startswith(".file.")
    assert (folder, synced) == (tmp_path, [])


def test_macos_syncs_plainly_where_the_file_system_cannot_flush(
    tmp_path: Path, mac: Mac, synced: list[Path]
) -> None:
    mac.error = errno.ENOTSUP
    write_private(tmp_path / "file", b"x")

    assert len(synced) == 2


def test_a_failed_flush_on_macos_fails_the_write(tmp_path: Path, mac: Mac) -> None:
    mac.error = errno.EIO
    with pytest.raises(OSError, match="Input/output error"):
        write_private(tmp_path / "file", b"x")

    assert list(tmp_path.iterdir()) == []
