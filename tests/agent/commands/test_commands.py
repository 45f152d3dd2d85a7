"""The other commands, and what all commands share: addresses, tokens, errors, help."""

import base64
import io
import json
import os
import socket
import threading
from typing import Any
lazy from pathlib import Path

import pytest

from agent.acl.resolver import NEEDS_TLS, UNREACHABLE
from agent.commands import COMMANDS
from agent.commands.members import HIDDEN
from agent.commands.support.client import ApiError, Client
from tests.agent.commands.fake_agent import Answer, FakeAgent, member

REFUSED = (
    "1 error occurred:\n\t* Failed to join 127.0.0.1: dial tcp 127.0.0.1:9: connection refused\n\n"
)


def test_join_counts_the_addresses_that_worked(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/agent/join/127.0.0.1%3A9", Answer(500, REFUSED.encode()))
    code, out, err = gossip("join", "127.0.0.1:9", "[::1]:8301", "node/host")
    assert (code, out) == (0, "Successfully joined cluster by contacting 2 nodes.\n")
    assert err.startswith(
        "Error joining address '127.0.0.1:9': Unexpected response code: 500 (1 error occurred:\n"
    )
    assert "* Failed to join 127.0.0.1" in err
    assert [(r.method, r.path) for r in fake.requests[1:]] == [
        ("PUT", "/v1/agent/join/%5B%3A%3A1%5D%3A8301"),
        ("PUT", "/v1/agent/join/node%2Fhost"),
    ]


def test_join_fails_when_no_address_worked(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/agent/join/a", Answer(500, b"no"), Answer(500, b"no"))
    code, out, err = gossip("join", "a")
    assert (code, out) == (1, "")
    assert err.endswith("\nFailed to join any nodes.\n")
    code, out, err = gossip("join", "a", "-format=json")
    assert (code, out) == (1, "")
    assert json.loads(err) == {
        "Error": "Failed to join any nodes.",
        "Errors": {"a": "Unexpected response code: 500 (no)"},
    }


def test_join_in_json_reports_successes_and_failures(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/agent/join/a", Answer(500, b"no"))
    code, out, err = gossip("join", "-wan", "a", "b", "-format=json")
    assert (code, err) == (0, "")
    assert json.loads(out)["Joined"] == 1
    assert list(json.loads(out)["Errors"]) == ["a"]
    assert all(request.query == {"wan": "1"} for request in fake.requests)


def test_join_needs_an_address(fake: FakeAgent, gossip: Any) -> None:
    code, _, err = gossip("join")
    assert code == 1
    assert err.startswith("at least one address to join must be specified\n")


@pytest.mark.parametrize(
    ("argv", "query"),
    [([], {}), (["-prune"], {"prune": "1"}), (["-wan", "-prune"], {"prune": "1", "wan": "1"})],
)
def test_force_leave_puts_and_says_nothing(
    fake: FakeAgent, gossip: Any, argv: list[str], query: dict[str, str]
) -> None:
    fake.members = [member("web/7", 4)]
    assert gossip("force-leave", "web/7", *argv) == (0, "", "")
    (request,) = fake.requests_for("/v1/agent/force-leave/web%2F7")
    assert (request.method, request.query) == ("PUT", query)


@pytest.mark.parametrize(
    ("name", "near"),
    [
        ("wbe7", '; did you mean "web7"?'),
        ("dbb", '; did you mean "db"?'),
        ("x", "; `gossip members` lists them"),
    ],
)
def test_force_leave_of_an_unknown_name_fails_with_a_suggestion(
    fake: FakeAgent, gossip: Any, name: str, near: str
) -> None:
    fake.members = [member("web7")]
    fake.answer("/v1/catalog/nodes", Answer.of([{"Node": "db"}]))
    assert gossip("force-leave", name) == (1, "", f'there is no node "{name}"{near}\n')
    changes = [request.path for request in fake.requests if request.method != "GET"]
    assert changes == [f"/v1/agent/force-leave/{name}"], "other members may know the name"


@pytest.mark.parametrize("flags", [(), ("-wan",)])
@pytest.mark.parametrize(
    ("address", "owners"),
    [
        ("10.0.0.5", '"new" (alive), "old"'),
        ("10.0.0.5:8301", '"old"'),
        ("FD00::5", '"six"'),
        ("[fd00::5]:8301", '"six"'),
    ],
)
def test_force_leave_of_an_address_names_its_members(
    fake: FakeAgent, gossip: Any, flags: tuple[str, ...], address: str, owners: str
) -> None:
    members = [
        member("old") | {"Addr": "10.0.0.5", "Port": 8301, "Status": 4},
        member("new") | {"Addr": "10.0.0.5", "Port": 9301, "Status": 1},
        member("six") | {"Addr": "fd00::5", "Port": 8301, "Status": 4},
        member("other") | {"Addr": "10.0.0.50", "Port": 8301, "Status": 4},
    ]
    fake.answer("/v1/agent/members", Answer.of(members))

    result = gossip("force-leave", *flags, address)

    error = f'there is no node "{address}"; give the name of the member at that address: {owners}'
    assert result == (1, "", f"{error}\n")
    assert sum(request.method != "GET" for request in fake.requests) == 1, "no member is removed"


def test_force_leave_of_an_address_escapes_the_name(fake: FakeAgent, gossip: Any) -> None:
    fake.members = [member("a\x1b[2Jb") | {"Addr": "10.0.0.5"}]

    _, _, err = gossip("force-leave", "10.0.0.5")

    assert "[2Jb" in err
    assert "\x1b" not in err


def test_force_leave_takes_a_node_that_only_the_catalog_knows(fake: FakeAgent, gossip: Any) -> None:
    fake.members = [member("web7")]
    fake.answer("/v1/catalog/nodes", Answer.of([{"Node": "Old"}]))
    assert gossip("force-leave", "old") == (0, "", "")


@pytest.mark.parametrize("argv", [[], ["a", "b"]])
def test_force_leave_takes_one_name(fake: FakeAgent, gossip: Any, argv: list[str]) -> None:
    code, _, err = gossip("force-leave", *argv)
    assert code == 1
    assert err.startswith("a single node name must be specified")


def test_R19_what_the_agent_says_about_a_refuted_force_leave_is_shown(  # noqa: N802 - a rule's name
    fake: FakeAgent, gossip: Any
) -> None:
    fake.answer("/v1/agent/force-leave/web", Answer(body=b"web is alive and refuted it"))
    assert gossip("force-leave", "web") == (0, "", "web is alive and refuted it\n")


def test_leave_waits_for_the_agent(fake: FakeAgent, gossip: Any) -> None:
    assert gossip("leave") == (0, "Graceful leave complete\n", "")
    assert [(r.method, r.path) for r in fake.requests] == [("PUT", "/v1/agent/leave")]
    assert json.loads(gossip("leave", "-format=json").out) == {"Left": True}


def test_leave_fails_when_the_connection_breaks_and_the_agent_is_still_there(
    fake: FakeAgent, gossip: Any
) -> None:
    fake.answer("/v1/agent/leave", Answer(drop=True))
    code, out, err = gossip("leave")
    assert (code, out) == (1, "")
    assert "closed the connection" in err


def test_leave_succeeds_when_the_agent_is_gone_before_its_answer(gossip: Any, ports: Any) -> None:
    port = ports.take()  # stays closed afterwards
    with socket.create_server(("127.0.0.1", port)) as listener:

        def vanish() -> None:
            connection, _ = listener.accept()
            connection.recv(65536)
            listener.close()
            connection.close()

        thread = threading.Thread(target=vanish)
        thread.start()
        result = gossip("leave", f"-http-addr=127.0.0.1:{port}")
        thread.join(10)
    assert result == (0, "Graceful leave complete\n", "")


def test_info_shows_sections_and_keys_sorted(fake: FakeAgent, gossip: Any) -> None:
    fake.stats = {"serf_lan": {"members": "2", "failed": "0"}, "agent": {"checks": "0", "a": ""}}
    assert gossip("info") == (
        0,
        "agent:\n\ta = \n\tchecks = 0\nserf_lan:\n\tfailed = 0\n\tmembers = 2\n",
        "",
    )
    assert json.loads(gossip("info", "-format=json").out) == fake.stats


@pytest.mark.parametrize("value", [None, [], {}, {"Stats": None}, {"Stats": {"a": 1}}])
def test_info_needs_stats(fake: FakeAgent, gossip: Any, value: Any) -> None:
    fake.answer("/v1/agent/self", Answer.of(value))
    code, _, err = gossip("info")
    assert code == 1
    assert "has no Stats" in err


def test_keygen_makes_a_new_key_of_32_bytes_each_time(gossip: Any) -> None:
    first = gossip("keygen").out.removesuffix("\n")
    second = json.loads(gossip("keygen", "-format=json").out)["Key"]
    assert first != second
    assert {len(base64.b64decode(key, validate=True)) for key in (first, second)} == {32}


def test_version_names_version_and_protocols(gossip: Any) -> None:
    expected = "gossip-agent v0.10.0\nProtocol 2 spoken by default, understands 2 to 3\n"
    assert gossip("version") == gossip("--version") == (0, expected, "")
    assert json.loads(gossip("version", "-format=json").out)["Version"] == "0.10.0"


def test_reload_asks_the_agent(fake: FakeAgent, gossip: Any) -> None:
    assert gossip("reload") == (0, "Configuration reload triggered\n", "")
    assert [(r.method, r.path) for r in fake.requests] == [("PUT", "/v1/agent/reload")]
    assert json.loads(gossip("reload", "-format=json").out) == {
        "Reloaded": True,
        "RestartNeeded": [],
    }


def test_a_reload_names_what_needs_a_restart(fake: FakeAgent, gossip: Any) -> None:
    headers = {"X-Restart-Needed": "datacenter, ports.http"}
    for _ in range(2):
        fake.answer("/v1/agent/reload", Answer(headers=headers))

    assert gossip("reload").out.splitlines() == [
        "Configuration reload triggered",
        "Restart needed: datacenter",
        "Restart needed: ports.http",
    ]
    shown = json.loads(gossip("reload", "-format=json").out)
    assert shown["RestartNeeded"] == ["datacenter", "ports.http"]


@pytest.mark.parametrize(
    ("status", "said", "step"),
    [
        (500, "No known Consul servers", "servers run"),
        (500, "No cluster leader", "servers run"),
        (500, "No path to datacenter", "`gossip catalog datacenters`"),
        (403, "Permission denied", "-token"),
        (403, "Endpoint is blocked by agent configuration", "http_config.block_endpoints"),
        (403, "Access is restricted", "http_config.allow_write_http_from"),
        (400, "Client sent an HTTP request to an HTTPS server.", "https://"),
    ],
)
def test_an_error_of_the_agent_ends_with_the_next_step(
    fake: FakeAgent, gossip: Any, status: int, said: str, step: str
) -> None:
    fake.answer("/v1/catalog/nodes", Answer(status, said.encode()))
    code, out, err = gossip("catalog", "nodes")
    assert (code, out, err.count("\n")) == (1, "", 1)
    assert step in err.partition(said)[2]


@pytest.mark.parametrize("reason", [NEEDS_TLS, UNREACHABLE])
def test_no_other_token_is_suggested_if_tokens_cannot_be_checked(
    fake: FakeAgent, gossip: Any, reason: str
) -> None:
    fake.answer("/v1/catalog/nodes", Answer(403, reason.encode()))
    code, _, err = gossip("catalog", "nodes")
    assert code == 1
    assert err.endswith(f"({reason})\n")


def test_environment_values_are_stripped(
    fake: FakeAgent, gossip: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake.members = [member("a")]
    monkeypatch.setenv("CONSUL_HTTP_ADDR", f" {fake.address}\r\n")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "t0ken\n")
    assert gossip("members").code == 0
    assert fake.requests[0].token == "t0ken"


@pytest.mark.parametrize(
    ("command", "sent"),
    [
        ("events -name={}", "/v1/event/list name {}"),
        ("catalog nodes -near={}", "/v1/catalog/nodes near {}"),
        ("catalog nodes -node-meta={}=a", "/v1/catalog/nodes node-meta {}:a"),
        ("maint -enable -reason={}", "/v1/agent/maintenance reason {}"),
        ("query x -tag=a={}", "/v1/agent/query/x tag a={}"),
    ],
)
@pytest.mark.parametrize("data", [b"w\xff", b"\xed\xa0\x80"])
def test_invalid_utf8_arguments_reach_the_agent(fake, gossip, command, sent, data):
    path, key, value = sent.format(data.decode(errors="replace")).split()
    fake.answer(path, Answer.of({"Replies": []} if "query" in path else [], index=1))

    code, _, err = gossip(*command.format(data.decode(errors="surrogateescape")).split())

    assert code == 0, err
    (request,) = fake.requests_for(path)
    assert (request.path, request.query[key]) == (path, value)


def test_an_event_filter_with_invalid_utf8_is_refused(fake: FakeAgent, gossip: Any) -> None:
    code, out, err = gossip("event", "x", "-node=w\udcff")

    assert (code, out, fake.requests) == (1, "", [])
    assert err == "Failed to compile node filter regexp: error parsing regexp: invalid UTF-8\n"


def test_a_reload_that_fails_shows_every_mistake(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/agent/reload", Answer(500, b"unknown key x\nunknown key y"))

    code, out, err = gossip("reload")

    assert (code, out) == (1, "")
    assert "unknown key x" in err
    assert "unknown key y" in err


# --- What all commands share ---


HTTP_COMMANDS = [
    ["members"],
    ["events"],
    ["info"],
    ["leave"],
    ["reload"],
    ["force-leave", "x"],
    ["event", "x"],
    ["monitor"],
]


@pytest.mark.parametrize("argv", HTTP_COMMANDS, ids=lambda argv: argv[0])
def test_no_agent_is_one_line_that_names_the_address(gossip: Any, argv: list[str]) -> None:
    code, out, err = gossip(*argv, "-http-addr=127.0.0.1:1")
    assert (code, out, err.count("\n")) == (1, "", 1)
    assert "cannot connect to http://127.0.0.1:1: connection refused" in err
    assert "`gossip agent -dev`" in err
    assert "-http-addr" in err


@pytest.mark.parametrize("argv", [*HTTP_COMMANDS, ["join", "x"]], ids=lambda argv: argv[0])
def test_errors_in_json_are_an_object_with_the_key_error(gossip: Any, argv: list[str]) -> None:
    code, out, err = gossip(*argv, "-http-addr=127.0.0.1:1", "-format=json")
    assert (code, out) == (1, "")
    assert json.loads(err)["Error"]


@pytest.mark.parametrize("argv", [*HTTP_COMMANDS, ["join", "x"]], ids=lambda argv: argv[0])
def test_the_token_goes_into_a_header_and_not_into_the_address(
    fake: FakeAgent, gossip: Any, monkeypatch: pytest.MonkeyPatch, argv: list[str]
) -> None:
    gossip(*argv)
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", "from-env")
    gossip(*argv)
    gossip(*argv, "-token=from-flag")
    # Some commands send several requests.
    tokens = list(dict.fromkeys(request.token for request in fake.requests))
    assert tokens == [None, "from-env", "from-flag"]
    assert not any("from" in request.path + str(request.query) for request in fake.requests)


def test_a_token_is_read_from_a_file(
    fake: FakeAgent, gossip: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "token").write_text("kept\n")
    gossip("members", f"-token-file={tmp_path / 'token'}")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN_FILE", str(tmp_path / "token"))
    gossip("members")
    (tmp_path / "token").write_bytes("kept\r\n".encode("utf-8-sig"))  # as Windows saves it
    gossip("members")
    assert [request.token for request in fake.requests] == ["kept", "kept", "kept"]
    code, _, err = gossip("members", "-token-file=/nonexistent/token")
    assert (code, err) == (
        1,
        "cannot read the token file /nonexistent/token: No such file or directory\n",
    )


@pytest.mark.parametrize(
    ("content", "sent"),
    [
        ("# for CI\n\nkept # since May\n", ["kept"]),
        ("a phrase of words\n", ["a phrase of words"]),
        ("#kept\n", ["#kept"]),
        ("", [None]),
        ("one\ntwo\n", []),
    ],
)
def test_a_token_file_may_have_what_the_agent_accepts(fake, gossip, tmp_path, content, sent):
    (tmp_path / "token").write_text(content)
    gossip("members", f"-token-file={tmp_path / 'token'}")
    assert [request.token for request in fake.requests] == sent


def test_a_token_is_read_from_stdin(
    fake: FakeAgent, gossip: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.StringIO("t0ken\n"))
    gossip("members", "-token=-")
    assert [request.token for request in fake.requests] == ["t0ken"]
    assert gossip("members", "-token", "-") == (1, "", "no token on stdin\n")


@pytest.mark.parametrize("token", ["a\r\nX-Evil: 1", "\u00fc", "a\tb"])
def test_an_invalid_token_is_rejected_without_being_shown(
    fake: FakeAgent, gossip: Any, token: str
) -> None:
    code, _, err = gossip("members", "-token", token)
    assert code == 1
    assert "the token has characters that a header cannot carry" in err
    assert token not in err
    assert fake.requests == []


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ("", "http://127.0.0.1:8500"),
        ("10.0.0.1", "http://10.0.0.1:8500"),
        ("host:1234", "http://host:1234"),
        (":1234", "http://localhost:1234"),
        ("http://:1234", "http://localhost:1234"),
        ("http://host:1234", "http://host:1234"),
        ("http://host:1234/", "http://host:1234"),
        ("http://host", "http://host:80"),
        ("https://host", "https://host:443"),
        ("https://[::1]:8501", "https://[::1]:8501"),
        (" host:1234\n", "http://host:1234"),
        ("::1", "http://[::1]:8500"),
        ("[::1]:1234", "http://[::1]:1234"),
        ("unix:///run/g.sock", "unix:///run/g.sock"),
    ],
)
def test_addresses_are_understood(given: str, shown: str) -> None:
    assert Client(given).address == shown


@pytest.mark.parametrize(
    "given",
    ["ftp://host", "a b", "a\nb", "host:port", "host:70000", "http://", "h/p", "http://h/p?q", "unix://",
     "http://u:p@host", "http://h?x=1", "[::1", "unix://a\0b", ":", ":port"],
)  # fmt: skip
def test_invalid_addresses_are_rejected(given: str) -> None:
    with pytest.raises(ApiError, match="address"):
        Client(given)


@pytest.mark.parametrize("argv", [("leave",), ("reload",), ("join", "a"), ("members",)])
def test_an_html_response_is_an_error(fake: FakeAgent, gossip: Any, argv: tuple[str, ...]) -> None:
    page = Answer(200, b"<html>hello</html>", {"Content-Type": "text/html; charset=utf-8"})
    for path in ("/v1/agent/leave", "/v1/agent/reload", "/v1/agent/join/a", "/v1/agent/members"):
        fake.answer(path, page)
    found = gossip(*argv)
    assert found.code == 1
    assert "answers with a web page and is not an agent" in found.err


def test_the_flag_wins_over_the_environment(
    fake: FakeAgent, gossip: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake.members = [member("a")]
    monkeypatch.setenv("CONSUL_HTTP_ADDR", "127.0.0.1:1")
    assert gossip("members", f"-http-addr=http://{fake.address}").code == 0
    assert gossip("members").code == 1


def test_a_unix_socket_works(fake: FakeAgent, gossip: Any, tmp_path: Path) -> None:
    path = str(tmp_path / "s")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(path)
        listener.listen()

        def serve() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.recv(65536)
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nnull")

        thread = threading.Thread(target=serve)
        thread.start()
        assert gossip("members", f"-http-addr=unix://{path}") == (2, "", f"{HIDDEN}\n")
        thread.join(10)
    assert "cannot connect to unix://" in gossip("members", "-http-addr=unix:///nonexistent").err


def test_an_answer_cut_short_is_an_error(gossip: Any) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            for answer in (
                b"HTTP/1.1 200 OK\r\nContent-Length: 400\r\n\r\n[",
                b"\x00garbage\r\n\r\n",
            ):
                connection, _ = listener.accept()
                with connection:
                    connection.recv(65536)
                    connection.sendall(answer)

        thread = threading.Thread(target=serve)
        thread.start()
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        for _ in range(2):
            code, out, err = gossip("members", f"-http-addr={address}")
            assert (code, out) == (1, "")
            assert f"lost the connection to http://{address}" in err
        thread.join(10)


def test_a_silent_agent_times_out() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = Client(f"127.0.0.1:{listener.getsockname()[1]}")
        with pytest.raises(ApiError, match=r"no answer from http://.* within 0\.05 seconds"):
            client.get("/v1/agent/self", timeout=0.05)


def test_control_characters_from_the_agent_are_escaped(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/agent/members", Answer(500, b"\x1b]0;owned\x07" + b"x" * 100_000))
    err = gossip("members").err
    assert "\x1b" not in err
    assert len(err) < 10_000


@pytest.mark.parametrize("name", sorted(COMMANDS))
@pytest.mark.parametrize("flag", ["-h", "-help", "--help"])
def test_every_command_has_help_with_examples(gossip: Any, name: str, flag: str) -> None:
    code, out, err = gossip(name, flag)
    assert (code, err) == (0, "")
    assert out.startswith(f"Usage: gossip {name}")
    assert "\nExamples\n" in out
    assert "    $ " in out
    assert max(map(len, out.splitlines())) <= 90
    assert gossip("help", name).out == out


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_every_command_knows_both_forms_of_output(gossip: Any, name: str) -> None:
    assert "-format=<form>" in gossip(name, "-h").out
    code, _, err = gossip(name, "-format=yaml")
    assert code == 1
    assert 'flag -format: "yaml" is not text or json' in err


@pytest.mark.parametrize("name", sorted(COMMANDS))
def test_every_command_refuses_unknown_flags_with_1(gossip: Any, name: str) -> None:
    code, out, err = gossip(name, "-formt=json")
    assert (code, out) == (1, "")
    value = "" if name in {"acl", "kv"} else ' (value "json")'  # their arguments may be secrets
    assert f"unknown flag -formt{value}; did you mean -format?" in err
    assert f"see gossip {name} -help" in err


@pytest.mark.parametrize(
    "name", ["events", "info", "keygen", "leave", "members", "reload", "version"]
)
def test_stray_arguments_are_refused(fake: FakeAgent, gossip: Any, name: str) -> None:
    code, out, err = gossip(name, "stray")
    assert (code, out) == (1, "")
    assert err.startswith("unexpected arguments: stray\n")
    assert fake.requests == []


def test_usage_errors_in_json_are_listed_one_by_one(gossip: Any) -> None:
    code, out, err = gossip("members", "-format=json", "-a", "-b")
    assert (code, out) == (1, "")
    assert json.loads(err) == {
        "Error": "unknown flag -a\nunknown flag -b",
        "Errors": ["unknown flag -a", "unknown flag -b"],
    }


@pytest.mark.parametrize("argv", [["-h"], ["--help"], ["help"], ["help", "nonsense"]])
def test_help_lists_the_commands(gossip: Any, argv: list[str]) -> None:
    code, out, _ = gossip(*argv)
    assert code == 0
    assert all(f"  {name}" in out for name in COMMANDS)


def test_help_groups_the_commands_by_job(gossip: Any) -> None:
    _usage, events, members, *_ = gossip("--help").out.split("\n\n")

    assert events.startswith("Events and deployments\n  event ")
    assert members.startswith("Members and monitoring\n  members ")


def test_no_command_is_127_with_the_list(gossip: Any) -> None:
    code, out, err = gossip()
    assert (code, out) == (127, "")
    assert "Usage: gossip <command>" in err


def test_an_unknown_command_is_127_with_the_nearest_one(gossip: Any) -> None:
    assert gossip("membres") == (
        127,
        "",
        'there is no command membres; did you mean "members"?\n',
    )
    assert "Error" in json.loads(gossip("xyzzy", "-format=json").err)


def test_an_unknown_command_without_a_close_match_exits_127_and_points_to_help(gossip: Any) -> None:
    assert gossip("xyzzy").err == "there is no command xyzzy; `gossip -help` lists them\n"


def test_the_obsolete_rpc_address_is_ignored(fake: FakeAgent, gossip: Any) -> None:
    fake.members = [member("a")]
    assert gossip("members", "-rpc-addr=127.0.0.1:8400").code == 0
    assert "rpc-addr" not in gossip("members", "-h").out


def test_an_interrupt_ends_a_command_with_130(
    fake: FakeAgent, gossip: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(Client, "request", interrupt)
    assert gossip("members") == (130, "", "")
    assert gossip("events", "-follow") == (0, "", "")
    assert gossip("members", "-watch") == (0, "", "")


def test_the_environment_is_only_read(gossip: Any) -> None:
    before = dict(os.environ)
    gossip("members", "-http-addr=127.0.0.1:1")
    assert dict(os.environ) == before


@pytest.mark.parametrize("name", ["w.west", "w"])
def test_force_leave_of_a_wan_member_points_to_the_flag(
    fake: FakeAgent, gossip: Any, name: str
) -> None:
    fake.answer("/v1/agent/members", Answer.of([member("e")]), Answer.of([member("w.west")]))
    code, _, err = gossip("force-leave", name)
    assert code == 1
    assert "`gossip force-leave -wan w.west`" in err


@pytest.mark.parametrize("prune", [[], ["-prune"]])
def test_force_leave_of_a_server_at_a_client_prints_the_command_for_the_wan_pool(
    fake, gossip, prune
):
    server = member("s1", 4, role="consul", dc="east", wan_join_port="8302")
    fake.answer("/v1/agent/members", Answer.of([server]), Answer.of([]))
    code, out, err = gossip("force-leave", *prune, "s1")
    assert (code, out) == (0, "")
    assert err.endswith(" ".join(["gossip force-leave -wan", *prune, "s1.east\n"]))

    fake.answer("/v1/agent/members", Answer.of([server]), Answer.of([member("s2.east")]))
    assert gossip("force-leave", *prune, "s1") == (0, "", ""), "a server acts on both pools"
