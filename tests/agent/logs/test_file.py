"""Log files and their rotation."""

import json
import logging
import re
from contextlib import ExitStack, closing
lazy from collections.abc import Callable, Iterator
lazy from pathlib import Path

import pytest

from agent.logs.file import LogFile
from agent.logs.lines import LogHandler
from gossip.errors import ConfigError
from tests.support import internals

type MakeLogFile = Callable[..., LogFile]


@pytest.fixture
def log_file() -> Iterator[MakeLogFile]:
    with ExitStack() as stack:
        yield lambda *args, **options: stack.enter_context(closing(LogFile(*args, **options)))


def contents(folder: Path) -> list[str]:
    return [path.read_text() for path in sorted(folder.iterdir())]


def test_the_file_name_contains_a_timestamp(tmp_path: Path, log_file: MakeLogFile) -> None:
    for given, name in (
        ("a.txt", r"a-\d{19}\.txt"),
        ("b", r"b-\d{19}\.log"),
        ("", r"gossip-\d{19}\.log"),
    ):
        log_file(f"{tmp_path}/{given}").write("x")
        (path,) = tmp_path.iterdir()
        assert re.fullmatch(name, path.name)
        assert (path.read_text(), path.stat().st_mode & 0o777) == ("x\n", 0o640)
        path.unlink()


def test_files_rotate_by_size(tmp_path: Path, log_file: MakeLogFile) -> None:
    file = log_file(f"{tmp_path}/a.log", max_bytes=8)
    for line in ("one", "two", "three", "longer than a file", "4"):
        file.write(line)
    assert contents(tmp_path) == ["one\ntwo\n", "three\n", "longer than a file\n", "4\n"]


def test_files_rotate_within_a_batch(tmp_path: Path, log_file: MakeLogFile) -> None:
    file = log_file(f"{tmp_path}/a.log", max_bytes=8)
    assert file.write("one", "two", "three", "longer than a file", "4") == 5
    assert contents(tmp_path) == ["one\ntwo\n", "three\n", "longer than a file\n", "4\n"]


def test_files_rotate_by_age(tmp_path: Path, log_file: MakeLogFile) -> None:
    file = log_file(f"{tmp_path}/a.log", max_seconds=10)
    now = internals.clock(file)()
    for later, line in ((0, "one"), (9, "two"), (11, "three"), (20, "four"), (22, "five")):
        internals.clock.set(file, lambda later=later: now + later)
        file.write(line)
    assert contents(tmp_path) == ["one\ntwo\n", "three\nfour\n", "five\n"]


@pytest.mark.parametrize(("kept", "left"), [(0, "12345"), (2, "345"), (-1, "5")])
def test_rotation_removes_only_excess_log_files(
    tmp_path: Path, log_file: MakeLogFile, kept: int, left: str
) -> None:
    for name in ("a.log", "a-b.log", "ab-1797707068476954208.log"):
        (tmp_path / name).write_text("other")
    file = log_file(f"{tmp_path}/a.log", max_bytes=1, max_files=kept)
    for line in "12345":
        file.write(line)
    assert [text[0] for text in contents(tmp_path) if text != "other"] == list(left)
    assert contents(tmp_path).count("other") == 3


@pytest.mark.parametrize(("kept", "left"), [(2, "bc1"), (-1, "1")])
def test_the_open_file_is_kept_if_the_clock_is_behind(
    tmp_path: Path, log_file: MakeLogFile, kept: int, left: str
) -> None:
    for number, text in enumerate("abc"):
        (tmp_path / f"a-{9 * 10**18 + number}.log").write_text(text)
    log_file(f"{tmp_path}/a.log", max_files=kept).write("1")
    assert {text[0] for text in contents(tmp_path)} == set(left)


def test_the_files_written_last_are_kept_if_the_clock_is_set_back(
    tmp_path: Path, log_file: MakeLogFile, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / f"a-{9 * 10**18}.log").write_text("earlier run")
    times = iter(step * 10**18 for step in (5, 6, 2, 3, 1))
    monkeypatch.setattr("agent.logs.file.time.time_ns", lambda: next(times))
    file = log_file(f"{tmp_path}/a.log", max_bytes=1, max_files=2)
    file.write(*"12345")
    monkeypatch.undo()
    assert sorted(contents(tmp_path)) == ["3\n", "4\n", "5\n"]


def test_a_missing_folder_fails_at_startup(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"cannot write log_file .*: No such file or directory"):
        LogFile(f"{tmp_path}/nothing/a.log")


def test_the_log_goes_to_the_file_at_once_and_as_json_if_asked(
    tmp_path: Path, log_file: MakeLogFile
) -> None:
    handler = LogHandler(secrets=["s3cret"])
    handler.file, handler.as_json = log_file(f"{tmp_path}/a.log"), True
    handler.emit(logging.makeLogRecord({"name": "agent", "levelno": 50, "msg": "key=s3cret"}))
    (line,) = contents(tmp_path)
    assert json.loads(line)["@message"] == "key=<hidden>"
