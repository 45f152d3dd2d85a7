"""``gossip kv``, ``gossip session`` and watches of keys, against a real server."""

import base64
import json
import subprocess

import pytest

from agent.cli import main
from agent.commands.support.client import Client
from tests.support.prerequisites import require

MAX_FLAGS = 2**64 - 1
ODD_KEY = "a/b c+%2F?#<é>&"


@pytest.fixture(autouse=True)
def api(server):
    client = Client(server.url)
    client.request("DELETE", "/v1/kv/?recurse")
    return client


@pytest.fixture
def session(api):
    return api.put("/v1/session/create", body=b'{"Name": "job\\u001b"}').json()["ID"]


def test_put_get_delete(gossip):
    assert gossip("kv", "put", ODD_KEY, "-5") == (0, f"Success! Data written to: {ODD_KEY}\n", "")
    assert gossip("kv", "get", ODD_KEY) == (0, "-5\n", "")
    assert gossip("kv", "delete", ODD_KEY) == (0, f"Success! Deleted key: {ODD_KEY}\n", "")
    assert gossip("kv", "get", ODD_KEY) == (1, "", f"Error! No key exists at: {ODD_KEY}\n")


@pytest.mark.parametrize("prefix", [[], ["/"]])
def test_only_an_empty_prefix_does_not_delete_every_key(gossip, prefix):
    assert gossip("kv", "put", "-datacenter=", "-token=", "a", "").code == 0

    assert gossip("kv", "delete", "-recurse", "").code == 1
    assert gossip("kv", "get", "-recurse", "") == (0, "a:\n", "")
    assert json.loads(gossip("kv", "export", "").out) == [{"key": "a", "flags": 0, "value": ""}]

    assert gossip("kv", "delete", "-recurse", *prefix).code == 0
    assert gossip("kv", "get", "-recurse") == (0, "", "")


def test_the_api_deletes_every_key_for_an_empty_prefix(gossip, api):
    gossip("kv", "put", "a", "1")

    assert api.request("DELETE", "/v1/kv/?recurse").json() is True
    assert gossip("kv", "get", "-recurse") == (0, "", "")


@pytest.mark.system
@pytest.mark.interop
def test_reads_print_the_same_as_consul(gossip, session):
    gossip("kv", "put", f"-flags={MAX_FLAGS}", ODD_KEY, "two\nlines")
    gossip("kv", "put", "-acquire", f"-session={session}", "a/c/locked", "x")
    gossip("kv", "put", "a/c/empty")
    for line in (
        "kv get -recurse /a",
        "kv get -recurse -detailed -base64",
        "kv get -keys a/",
        "kv get -keys -separator=",
        "kv get -recurse nothing",
        "kv export",
        "kv export nothing",
        "watch -type=key -key=/a/c/empty",
        "watch -type=keyprefix -prefix=a/c",
        "watch -type=keyprefix -prefix=nothing",
    ):
        expected = subprocess.check_output([require("consul"), *line.split()], text=True)
        assert gossip(*line.split()) == (0, expected, ""), line


def test_binary_values_reach_a_pipe_unchanged(capsysbinary, stdin, tmp_path):
    data = b"\xff\xfe\r\n" + bytes(range(256))
    (tmp_path / "data").write_bytes(data)
    stdin(data)
    for source in (["-"], [f"@{tmp_path}/data"], ["-base64", base64.encodebytes(data).decode()]):
        assert main(["kv", "put", "binary", *source]) == 0
        capsysbinary.readouterr()
        main(["kv", "get", "-raw", "binary"])
        assert capsysbinary.readouterr().out == data


def test_control_characters_are_escaped_on_a_terminal(gossip, api, monkeypatch):
    api.put("/v1/kv/a", body=b"\x1b[2J\xff\r\n\tx")
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert gossip("kv", "get", "a").out == "\\x1b[2J\\xff\\r\n\tx\n"


def test_check_and_set(gossip):
    create = ("kv", "put", "-cas", "-modify-index=0", "a")
    assert [gossip(*create).code, gossip(*create).code] == [0, 1]
    index = json.loads(gossip("kv", "get", "-format=json", "a").out)["ModifyIndex"]
    assert "CAS failed" in gossip("kv", "delete", "-cas", f"-modify-index={index + 1}", "a").err
    assert gossip("kv", "delete", "-cas", f"-modify-index={index}", "a").code == 0


def test_acquire_and_release(gossip, session):
    put = ("kv", "put", f"-session={session}", "a")
    assert gossip(*put, "-acquire").out == "Success! Lock acquired on: a\n"
    assert gossip(*put, "-release").out == "Success! Lock released on: a\n"
    assert "Did not release lock" in gossip(*put, "-release").err


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("put", "Missing KEY"),
        ("put a b c", "Too many arguments"),
        ("put /a", "must not begin"),
        ("put a/../b", "must not contain"),
        ("put a\udcff", "printable UTF-8"),
        ("put -base64 a !", "Cannot base 64 decode"),
        ("put a @/nonexistent", "Failed to read file"),
        (f"put -flags={MAX_FLAGS + 1} a", "not an integer"),
        ("put -cas a", "Must specify -modify-index"),
        ("put -modify-index=1 a", "without -cas"),
        ("put -acquire a", "Missing -session"),
        ("put -recurse a", "does not apply"),
        ("put -token=- a -", "both the token and the data"),
        ("import export.json", "as @file"),
        ('import [{"key":"a"},{"key":"b","value":"!"}]', 'entry 2: "value"'),
        ('import [{"key":"a"},{"key":"b","flags":-1}]', 'entry 2: "flags"'),
        ('import [{"key":"a"},{"key":"b//"}]', "entry 2: Key"),
        ('import [{"key":"a"},5]', "entry 2: must be an object"),
    ],
)
def test_invalid_input_writes_nothing(gossip, stdin, line, error):
    stdin(b"token\nvalue")
    result = gossip("kv", *line.split())
    assert (result.code, result.out) == (1, "")
    assert error in result.err
    assert gossip("kv", "export").out == "[]\n"


@pytest.mark.parametrize("size", [512 * 1024 + 1, 30_000_000])
def test_an_oversized_value_reports_the_limit(gossip, stdin, size):
    stdin(bytes(size))
    assert "524288" in gossip("kv", "put", "a", "-").err


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_an_export_saved_on_windows_is_imported(gossip, stdin, encoding):
    gossip("kv", "put", f"-flags={MAX_FLAGS}", ODD_KEY, "x")
    exported = gossip("kv", "export").out
    gossip("kv", "delete", "-recurse", "a/")
    assert gossip("kv", "export").out == "[]\n"
    stdin(exported.replace("\n", "\r\n").encode(encoding))
    assert gossip("kv", "import", "-") == (0, f"Imported: {ODD_KEY}\n", "")
    assert gossip("kv", "export").out == exported


def test_import_shows_progress_on_a_terminal(gossip, monkeypatch):
    monkeypatch.setattr("sys.stderr.isatty", lambda: True)
    result = gossip("kv", "import", json.dumps([{"key": str(n)} for n in range(51)]))
    assert "\r50 of 51 keys imported" in result.err


def test_sessions_are_listed_shown_and_destroyed(gossip, session):
    rows = [line.split() for line in gossip("session", "list", "-node=one").out.splitlines()]
    assert [session, "one", "-", "15s", "release", "serfHealth", "job\\x1b"] in rows
    assert json.loads(gossip("session", "info", "-format=json", session).out)["ID"] == session
    assert gossip("session", "destroy", session).code == 0
    assert "there is no session" in gossip("session", "info", session).err


def test_disabled_acls_name_the_setting(gossip):
    assert "set acl_datacenter" in gossip("acl", "list").err
