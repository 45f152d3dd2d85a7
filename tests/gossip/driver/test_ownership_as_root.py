"""The cases of `test_ownership.py` that use root. That file runs without it, in the quick tier."""

lazy from pathlib import Path

import pytest

from gossip.system.ownership import problem_with, problem_with_file
from tests.gossip.driver.test_ownership import run_as
from tests.support.files import give_away
from tests.support.prerequisites import can_give_files_away


@pytest.mark.system
def test_file_in_a_sticky_folder_is_accepted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "keys"
    file.touch(mode=0o600)
    tmp_path.chmod(0o1777)
    assert problem_with_file(file, "keyring file") is None
    tmp_path.chmod(0o777)
    assert f"the folder of keyring file {tmp_path} has" in (
        problem_with_file(file, "keyring file") or ""
    )
    tmp_path.chmod(0o1777)
    if can_give_files_away():  # otherwise the folder's owner is rejected too
        give_away(file, monkeypatch)
        assert "belongs to" in (problem_with_file(file, "keyring file") or "")


@pytest.mark.as_root
def test_the_remedy_for_roots_files_keeps_them_usable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "keys"
    file.touch()
    file.chmod(0o644)
    tmp_path.chmod(0o777)
    run_as(monkeypatch, 4321)
    assert f"chown 4321 {file} && chmod 600 {file}" in (
        problem_with(file, "keyring file", private=True) or ""
    )
    assert f"chown 4321 {tmp_path} && chmod go-w" in (problem_with(tmp_path, "data_dir") or "")
    tmp_path.chmod(0o1777)
    assert (problem_with(tmp_path, "data_dir") or "").endswith(
        "change it: use a folder that does not exist yet"
    )
