"""Secret flags read from stdin or files."""

import io
import json
import os
lazy from pathlib import Path

import pytest

from agent.config.parse import SECRET_FLAGS, parse
from agent.config.schema import AgentConfigError
from agent.secrets.in_flags import SecretFlags

KEY = "MDEyMzQ1Njc4OWFiY2RlZg=="
OTHER = "ZmVkY2JhOTg3NjU0MzIxMA=="
DATA = "-data-dir=/nonexistent"


def errors_of(*argv: str) -> tuple[str, ...]:
    with pytest.raises(AgentConfigError) as caught:
        parse([DATA, *argv])
    return caught.value.errors


def test_secrets_come_from_stdin_in_the_order_of_the_flags(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(f"s3cret\n{KEY}\nrest\n"))
    secrets, argv = SecretFlags(SECRET_FLAGS), [DATA, "-rpc-auth", "-", "-encrypt=-"]
    for _ in range(2):  # a reload reads the command line again, and stdin has no second copy
        config = parse(argv, secrets)
        assert (config.rpc_auth, config.encrypt) == ("s3cret", KEY)


def test_secrets_come_from_files_which_a_reload_reads_again(tmp_path: Path) -> None:
    file = tmp_path / "key"
    argv = [DATA, f"-encrypt-file={file}", f"-rpc-auth-file={file}"]
    for key in (KEY, OTHER):
        file.write_text(f"{key}\nanything else\n")
        config = parse(argv)
        assert (config.rpc_auth, config.encrypt) == (key, key)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_a_secret_is_read_however_its_file_was_saved(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "key"
    file.write_bytes(f" {KEY}\r\nanything else\n".encode(encoding))
    assert parse([DATA, f"-encrypt-file={file}"]).encrypt == KEY


def test_a_byte_order_mark_on_stdin_is_stripped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(f"\ufeff{KEY}\r\n"))
    assert parse([DATA, "-encrypt=-"]).encrypt == KEY


def test_a_secret_that_is_missing_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO(""))
    (tmp_path / "empty").touch()
    assert errors_of("-encrypt=-") == ("flag -encrypt: standard input has no line for it",)
    monkeypatch.setattr("sys.stdin", None)  # a process without any
    assert errors_of("-encrypt=-") == ("flag -encrypt: standard input has no line for it",)
    assert errors_of(f"-encrypt-file={tmp_path}/none") == (
        f"flag -encrypt-file: {tmp_path}/none: No such file or directory",
    )
    assert errors_of(f"-rpc-auth-file={tmp_path}/empty") == (
        f"flag -rpc-auth-file: {tmp_path}/empty: its first line is empty",
    )
    assert errors_of(f"-encrypt={KEY}", f"-encrypt-file={tmp_path}/none") == (
        "flag -encrypt-file: excludes -encrypt",
    )


def test_a_bad_key_in_a_file_is_not_quoted(tmp_path: Path) -> None:
    (tmp_path / "key").write_text("s3cret-text\n")
    (error,) = errors_of(f"-encrypt-file={tmp_path}/key")
    assert "the key is not base64" in error
    assert "s3cret" not in error


@pytest.mark.parametrize(
    ("settings", "secret"),
    [
        ({"encrypt": KEY}, True),
        ({"encrypt": ""}, False),
        ({"acl_token": "t0ken"}, True),
        ({"datacenter": "dc1", "service": {"name": "web"}}, False),
        ({"service": {"name": "web", "token": "t0ken"}}, True),
        ({"check": {"name": "a", "http": "http://h/?key=s3cret", "interval": "1s"}}, True),
        ({"check": {"name": "a", "http": "http://h/", "interval": "1s"}}, False),
    ],
)
def test_files_with_secrets_are_known(
    tmp_path: Path, settings: dict[str, object], secret: bool
) -> None:
    file = tmp_path / "a.json"
    file.write_text(json.dumps(settings))
    secrets = SecretFlags(SECRET_FLAGS)
    parse([DATA, f"-config-file={file}"], secrets)
    assert secrets.files == ([str(file)] if secret else [])


@pytest.mark.parametrize(
    ("flag", "text", "line"),
    [
        ("-rpc-auth-file", "s3cret-café\n", 1),
        ("-notify-file", "https://hooks.example/s3cret\n# café\n", 2),
    ],
)
def test_a_file_in_another_encoding_is_refused_with_its_line(tmp_path, flag, text, line):
    file = tmp_path / "secret"
    file.write_bytes(text.encode("latin-1"))

    assert errors_of(f"{flag}={file}") == (
        f"flag {flag}: {file}: not UTF-8 in line {line}: save it as UTF-8",
    )


@pytest.mark.timeout(10)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
def test_only_the_first_line_is_read_so_a_pipe_may_stay_open(encoding):
    reader, writer = os.pipe()
    try:
        os.write(writer, "s3cret\r\n".encode(encoding) + "# café\n".encode("latin-1"))

        assert parse([DATA, f"-rpc-auth-file=/dev/fd/{reader}"]).rpc_auth == "s3cret"
    finally:
        os.close(reader)
        os.close(writer)


@pytest.mark.parametrize("errors", ["strict", "surrogateescape"])  # the locale decides
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "latin-1"])
def test_a_secret_on_stdin_that_is_not_utf_8_is_refused(monkeypatch, encoding, errors):
    secret = "s3cret-café" if encoding == "latin-1" else "s3cret"
    data = io.BytesIO(f"{secret}\r\n".encode(encoding))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(data, "utf-8", errors))

    assert errors_of("-rpc-auth=-") == (
        "the secret on standard input is not UTF-8: convert it to UTF-8",
    )


def test_a_secret_on_stdin_is_utf_8_in_an_ascii_locale(monkeypatch):
    data = io.BytesIO("\ufeffcafé\n".encode())
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(data, "ascii", "surrogateescape"))

    assert parse([DATA, "-rpc-auth=-"]).rpc_auth == "café"
