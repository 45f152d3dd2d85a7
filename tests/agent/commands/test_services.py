"""gossip services and gossip maint"""

import json
from typing import Any
lazy from pathlib import Path

import pytest

from tests.agent.commands.fake_agent import Answer
lazy from tests.agent.commands.fake_agent import FakeAgent

REGISTER = "/v1/agent/service/register"
DEREGISTER = "/v1/agent/service/deregister/"


def write(path: Path, content: Any) -> str:
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return str(path)


def test_a_service_is_registered_from_flags(fake: FakeAgent, gossip: Any) -> None:
    fake.answer(REGISTER, Answer())
    argv = [
        "-name=web",
        "-id=web1",
        "-port=80",
        "-tag=a",
        "-tag=b",
        "-meta=k=v=w",
        "-address=10.0.0.1",
    ]
    assert gossip("services", "register", *argv) == (0, "Registered service: web\n", "")
    (request,) = fake.requests
    assert request.method == "PUT"
    assert json.loads(request.body) == {
        "id": "web1",
        "name": "web",
        "address": "10.0.0.1",
        "port": 80,
        "tags": ["a", "b"],
        "meta": {"k": "v=w"},
    }


def test_tagged_addresses_are_registered_from_flags(fake: FakeAgent, gossip: Any) -> None:
    fake.answer(REGISTER, Answer())
    argv = ["-name=web", "-tagged-address=lan=10.0.0.1:80", "-tagged-address=wan=[2001:db8::1]:81"]
    assert gossip("services", "register", *argv).code == 0
    (request,) = fake.requests
    assert json.loads(request.body)["tagged_addresses"] == {
        "lan": {"address": "10.0.0.1", "port": 80},
        "wan": {"address": "2001:db8::1", "port": 81},
    }


def test_services_are_registered_from_files_in_their_order(
    fake: FakeAgent, gossip: Any, tmp_path: Path
) -> None:
    check = {"ttl": "1s"}
    one = write(tmp_path / "1.json", {"services": [{"name": "f1"}, {"Name": "f2", "check": check}]})
    two = write(tmp_path / "2.json", {"service": {"name": "f3"}})
    fake.answer(REGISTER, Answer(), Answer(), Answer())
    code, out, err = gossip("services", "register", one, two)
    lines = "".join(f"Registered service: f{number}\n" for number in (1, 2, 3))
    assert (code, out, err) == (0, lines, "")
    assert json.loads(fake.requests[1].body) == {"name": "f2", "check": check}


def test_services_are_deregistered_by_id_or_by_files(
    fake: FakeAgent, gossip: Any, tmp_path: Path
) -> None:
    file = write(tmp_path / "1.json", {"services": [{"name": "f1"}, {"name": "f2", "id": "i/2"}]})
    for path in ("cli", "f1", "i%2F2"):
        fake.answer(DEREGISTER + path, Answer())
    assert gossip("services", "deregister", "-id=cli").out == "Deregistered service: cli\n"
    out = gossip("services", "deregister", file).out
    assert out == "Deregistered service: f1\nDeregistered service: i/2\n"


@pytest.mark.parametrize("form", ["text", "json"])
def test_a_service_that_the_agent_lacks_cannot_be_deregistered(
    fake: FakeAgent, gossip: Any, tmp_path: Path, form: str
) -> None:
    file = write(tmp_path / "1.json", {"services": [{"name": "wbe"}, {"name": "db"}]})
    fake.answer("/v1/agent/services", Answer.of({"web": {}, "db": {}}))
    fake.answer(f"{DEREGISTER}db", Answer())
    code, out, err = gossip("services", "deregister", file, f"-format={form}")
    assert code == 1
    assert "db" in out
    assert "wbe" not in out
    text = 'there is no service "wbe"; did you mean "web"?'
    assert (json.loads(err)["Error"] if form == "json" else err.rstrip()) == text


def test_the_json_form_names_what_was_done(fake: FakeAgent, gossip: Any) -> None:
    fake.answer(REGISTER, Answer())
    code, out, _ = gossip("services", "register", "-name=web", "-format=json")
    assert (code, json.loads(out)) == (0, {"Registered": ["web"]})


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        ([], "expects list, register or deregister"),
        (["foo"], "expects list, register or deregister"),
        (["register"], "Service registration requires at least one argument or flags."),
        (["register", "-id=x"], "Service registration requires at least one argument or flags."),
        (
            ["register", "-name=x", "f.json"],
            "Service registration requires arguments or -id, not both.",
        ),
        (["register", "-name=x", "-meta=k"], "flag -meta: expects key=value"),
        (["register", "-name=x", "-tagged-address=lan"], "flag -tagged-address: expects key=value"),
        (
            ["register", "-name=x", "-tagged-address=lan=10.0.0.1"],
            "flag -tagged-address: expects key=address:port",
        ),
        (["register", "-name=x", "-port=http"], 'flag -port: invalid number "http"'),
        (["register", "/nonexistent.json"], "cannot read /nonexistent.json: No such file"),
        (["deregister"], "Service deregistration requires at least one argument or -id."),
        (
            ["deregister", "-id=x", "f.json"],
            "Service deregistration requires arguments or -id, not both.",
        ),
    ],
)
def test_missing_or_conflicting_arguments_are_rejected(
    fake: FakeAgent, gossip: Any, argv: list[str], error: str
) -> None:
    code, out, err = gossip("services", *argv)
    assert (code, out, fake.requests) == (1, "", [])
    assert err.startswith(error)


@pytest.mark.parametrize(
    ("content", "error"),
    [
        ("{", "is not JSON"),
        ([], "is not a JSON object"),
        ({}, "has other keys than service and services, or none"),
        ({"name": "f4"}, "has other keys than service and services, or none"),
        ({"service": 1}, "a service is not an object"),
        ({"services": [{"port": 1}]}, "a service has no name"),
    ],
)
def test_a_file_that_defines_no_services_is_named(
    fake: FakeAgent, gossip: Any, tmp_path: Path, content: Any, error: str
) -> None:
    file = write(tmp_path / "f.json", content)
    for action in ("register", "deregister"):
        code, out, err = gossip("services", action, file)
        assert (code, out, fake.requests) == (1, "", [])
        assert file in err
        assert error in err


def test_services_are_registered_from_hcl(fake: FakeAgent, gossip: Any, tmp_path: Path) -> None:
    file = tmp_path / "service.hcl"
    file.write_text(
        'service {\n name = "api"\n port = 9003\n check {\n ttl = "1s"\n }\n}\nservice { name = "b" }\n'
    )
    assert gossip("services", "register", str(file)).out.splitlines() == [
        "Registered service: api",
        "Registered service: b",
    ]
    bodies = [json.loads(request.body) for request in fake.requests]
    assert bodies == [{"name": "api", "port": 9003, "check": {"ttl": "1s"}}, {"name": "b"}]


def test_a_rejection_by_the_agent_names_the_service(fake: FakeAgent, gossip: Any) -> None:
    fake.answer(REGISTER, Answer(400, b"Invalid service address"))
    code, _, err = gossip("services", "register", "-name=web")
    assert code == 1
    assert err == (
        'Error registering service "web": Unexpected response code: 400 (Invalid service address)\n'
    )


# maint


@pytest.mark.parametrize(
    ("argv", "path", "query"),
    [
        (
            ["-enable", "-reason=new disk"],
            "/v1/agent/maintenance",
            {"enable": "true", "reason": "new disk"},
        ),
        (
            ["-disable"],
            "/v1/agent/maintenance",
            {"enable": "false"},
        ),
        (
            ["-enable", "-service=web1"],
            "/v1/agent/service/maintenance/web1",
            {"enable": "true", "reason": ""},
        ),
        (
            ["-disable", "-service=web1"],
            "/v1/agent/service/maintenance/web1",
            {"enable": "false"},
        ),
    ],
)
def test_maintenance_begins_and_ends(
    fake: FakeAgent, gossip: Any, argv: list[str], path: str, query: dict[str, str]
) -> None:
    fake.answer(path, Answer())
    what, of = ("Service", ' for "web1"') if "service" in path else ("Node", "")
    state = "enabled" if "-enable" in argv else "disabled"
    assert gossip("maint", *argv) == (0, f"{what} maintenance is now {state}{of}\n", "")
    (request,) = fake.requests
    assert request.method == "PUT"
    assert {key: request.query.get(key, "") for key in query} == query


def test_active_maintenance_is_shown_with_its_reason(fake: FakeAgent, gossip: Any) -> None:
    checks = {
        "_service_maintenance:redis": {"ServiceID": "redis", "Notes": "why\x1b[2J"},
        "_node_maintenance": {"Node": "one", "Notes": "disk"},
        "mem": {"Node": "one", "Notes": "x"},
    }
    fake.answer("/v1/agent/checks", Answer.of(checks), Answer.of(checks), Answer.of({}))
    assert gossip("maint").out == (
        "Node:\n  Name:   one\n  Reason: disk\n\n"
        "Service:\n  ID:     redis\n  Reason: why\\x1b[2J\n\n"
    )
    assert json.loads(gossip("maint", "-format=json").out) == {
        "Node": "disk",
        "Services": {"redis": "why\x1b[2J"},
    }
    assert gossip("maint") == (0, "", "")


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (["-enable", "-disable"], "Only one of -enable or -disable may be provided\n"),
        (["-reason=x"], "Reason may only be provided with -enable\n"),
        (["-service=x"], "Service requires either -enable or -disable\n"),
    ],
)
def test_conflicting_maintenance_flags_fail_with_consuls_messages(
    fake: FakeAgent, gossip: Any, argv: list[str], error: str
) -> None:
    assert gossip("maint", *argv) == (1, "", error)
    assert fake.requests == []


def test_maintenance_of_an_unknown_service_names_the_nearest(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/agent/service/maintenance/wbe", Answer(404, b"No service"))
    fake.answer("/v1/agent/services", Answer.of({"web": {}}))
    assert gossip("maint", "-enable", "-service=wbe") == (
        1,
        "",
        'there is no service "wbe"; did you mean "web"?\n',
    )


def test_the_agents_error_for_an_unknown_service_is_shown(fake: FakeAgent, gossip: Any) -> None:
    text = b'No service registered with ID "nope"'
    fake.answer("/v1/agent/service/maintenance/nope", Answer(404, text))
    assert gossip("maint", "-enable", "-service=nope").err == (
        "Error enabling service maintenance: "
        'Unexpected response code: 404 (No service registered with ID "nope")\n'
    )


def test_an_agent_that_ignores_the_hold_is_reported(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/agent/maintenance", Answer.of({"HeldFor": "2h0m0s"}), Answer())
    assert "held back for 2h" in gossip("maint", "-enable", "-for=2h").out
    assert fake.requests[0].query["for"] == "2h"
    code, _, error = gossip("maint", "-enable", "-for=2h")
    assert code == 1
    assert "does not support -for" in error
