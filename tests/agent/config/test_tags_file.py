"""The setting ``tags_file``, in our files and in Serf's."""

import pytest

from agent.config.parse import parse
from tests.agent.config.test_serf_files import load

DATA = "-data-dir=/nonexistent"
PATH = "/nonexistent/tags.json"
OURS = {"datacenter": "east", "data_dir": "/nonexistent"}
SERFS = {"bind": "127.0.0.1"}


@pytest.mark.parametrize(("others", "port"), [(OURS, 8301), (SERFS, 7946), ({}, 7946)])
def test_both_kinds_of_files_have_the_key(tmp_path, others, port):
    config = load(tmp_path, others | {"tags_file": PATH, "tags": {}})
    assert (config.tags_file, config.ports.serf_lan, config.notes) == (PATH, port, ())


def test_the_flag_brings_no_defaults_of_serf():
    config = parse([DATA, f"-tags-file={PATH}"])
    assert (config.tags_file, config.ports.serf_lan, config.rpc_addr) == (PATH, 8301, "")


def test_the_key_alone_still_marks_a_file_of_serf_and_says_so(tmp_path):
    config = load(tmp_path, {"tags_file": PATH}, DATA)
    assert (config.tags_file, config.ports.serf_lan) == (PATH, 7946)
    assert "marks its file as Serf's" in config.notes[0]


@pytest.mark.parametrize(
    ("content", "flags", "reason"),
    [
        (OURS | {"tags": {"a": "1"}}, [], "neither read nor written, because tags or -tag is set"),
        (SERFS, ["-tag=a=1"], "neither read nor written, because tags or -tag is set"),
        (SERFS | {"tags": {"role": "web"}}, [], "because tags or -tag is set"),
        (SERFS | {"tags_file": 5}, [], "5 is not a string"),
        (SERFS | {"tags_file": "a\0b"}, [], "null character"),
    ],
)
def test_the_agent_starts_without_a_file_that_it_must_not_use(tmp_path, content, flags, reason):
    config = load(tmp_path, {"tags_file": PATH} | content, *flags)
    assert config.tags_file == ""
    assert reason in config.notes[0]


@pytest.mark.parametrize(("name", "is_used"), [("tags.json", False), ("tags", True)])
def test_no_file_is_written_that_would_stop_the_next_start(tmp_path, name, is_used):
    config = parse([DATA, f"-config-dir={tmp_path}", f"-tags-file={tmp_path / name}"])
    assert bool(config.tags_file) == is_used
    assert any("read as configuration" in note for note in config.notes) != is_used


@pytest.mark.parametrize(("flags", "unread"), [([], "notes"), (["-tag=a=1"], "notes, tags")])
def test_a_file_in_use_is_not_listed_as_unread(tmp_path, flags, unread):
    for name in ("notes", "tags"):
        (tmp_path / name).touch()

    config = parse([DATA, f"-config-dir={tmp_path}", f"-tags-file={tmp_path / 'tags'}", *flags])

    assert f"that are not read: {unread} (" in config.notes[0]
