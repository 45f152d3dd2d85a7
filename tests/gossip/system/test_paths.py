"""Only a missing name makes a path absent."""

import errno

import pytest

from gossip.system.paths import exists, is_file, is_folder, matching, may_exist, status_of


@pytest.mark.parametrize("name", ["missing", "missing/below", "file/below", "dangling", "a\0b"])
def test_an_absent_path_is_no_error(tmp_path, name):
    (tmp_path / "file").touch()
    (tmp_path / "dangling").symlink_to("missing")
    path = tmp_path / name

    assert status_of(path) is None
    assert not any(question(path) for question in (exists, may_exist, is_file, is_folder))


@pytest.mark.parametrize("question", [status_of, exists, is_file, is_folder])
@pytest.mark.parametrize(("name", "code"), [("closed/file", errno.EACCES), ("loop", errno.ELOOP)])
def test_a_path_that_cannot_be_examined_is_not_absent(tmp_path, forbid, question, name, code):
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "closed").mkdir()
    forbid(tmp_path / "closed")

    with pytest.raises(OSError, match=rf"Errno {code}\b"):
        question(tmp_path / name)
    assert may_exist(tmp_path / name)


def test_links_are_followed_unless_that_is_turned_off(tmp_path):
    (tmp_path / "file").touch()
    for name, target in {"to-file": "file", "to-folder": ".", "dangling": "missing"}.items():
        (tmp_path / name).symlink_to(target)

    assert (is_file(tmp_path / "to-file"), is_folder(tmp_path / "to-file")) == (True, False)
    assert (is_file(tmp_path / "to-folder"), is_folder(tmp_path / "to-folder")) == (False, True)
    assert not is_file(tmp_path / "to-file", follow_symlinks=False)
    assert not is_folder(tmp_path / "to-folder", follow_symlinks=False)
    assert may_exist(tmp_path / "dangling", follow_symlinks=False)


def test_a_closed_folder_is_not_empty(tmp_path, forbid):
    for name in ("b.hcl", "a.hcl", "a.json"):
        (tmp_path / name).touch()
    assert matching(tmp_path, "*.hcl") == [tmp_path / "a.hcl", tmp_path / "b.hcl"]
    assert matching(tmp_path / "missing", "*") == []

    forbid(tmp_path)
    with pytest.raises(PermissionError):
        matching(tmp_path, "*.hcl")
