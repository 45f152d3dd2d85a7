"""The syntax and input of Serf event handlers."""

import pytest

from agent.model.event_filters import Filter
from agent.model.watches import POOL, QUERY, PlanError, ScriptHandler, event_handler_plans
from agent.watches.serf_handlers import member_event, query, user_event
from gossip.events import Member, MemberStatus


def member(name: str, addr: str = "10.0.0.1", **tags: str) -> Member:
    return Member(name, addr, 7946, tags, MemberStatus.ALIVE, 1, 5, 2, 2, 5, 4)


@pytest.mark.parametrize(
    ("entry", "command", "filters"),
    [
        ("./all.sh", "./all.sh", {POOL: [Filter("*")], QUERY: [Filter("query")]}),
        ("*=./all.sh", "./all.sh", {POOL: [Filter("*")], QUERY: [Filter("query")]}),
        ("=x", "x", {POOL: [Filter("*")], QUERY: [Filter("query")]}),
        ("user:deploy=A=1 ./x b=c", "A=1 ./x b=c", {POOL: [Filter("user", "deploy")]}),
        ("query:load=uptime", "uptime", {QUERY: [Filter("query", "load")]}),
        (
            "member-join,member-leave=x",
            "x",
            {POOL: [Filter("member-join"), Filter("member-leave")]},
        ),
        ("query,user=x", "x", {POOL: [Filter("user")], QUERY: [Filter("query")]}),
    ],
)
def test_an_entry_is_parsed_into_filters_and_a_command(
    entry: str, command: str, filters: dict[str, list[Filter]]
) -> None:
    plans = event_handler_plans(entry)

    assert {plan.kind: list(plan.filters) for plan in plans} == filters
    assert {plan.handler for plan in plans} == {ScriptHandler(("/bin/sh", "-c", command))}


@pytest.mark.parametrize(
    ("entry", "text"),
    [
        ("deploy=x", "unknown event 'deploy': there are member-join, "),
        ("member-join:x=y", "unknown event 'member-join:x'"),
        ("user, query=x", "unknown event ' query'"),
        ("", "there is no command in ''"),
        ("user:deploy= ", "there is no command in 'user:deploy= '"),
        ("user=a\0b", "a command cannot have a NUL character"),
    ],
)
def test_an_invalid_entry_is_rejected(entry: str, text: str) -> None:
    with pytest.raises(PlanError) as caught:
        event_handler_plans(entry)
    assert str(caught.value).startswith(text)


def test_the_environment_has_the_nodes_name_role_and_tags() -> None:
    own = member("web-1", role="web", **{"a-b.ü": "1", "Key": "x=y"})

    assert user_event("deploy", 7, b"").environment(own) == {
        "GOSSIP_EVENTS_MISSED": "0",
        "SERF_EVENT": "user",
        "SERF_SELF_NAME": "web-1",
        "SERF_SELF_ROLE": "web",
        "SERF_TAG_A_B__": "1",
        "SERF_TAG_KEY": "x=y",
        "SERF_TAG_ROLE": "web",
        "SERF_USER_EVENT": "deploy",
        "SERF_USER_LTIME": "7",
    }
    asked = query("load", 8, b"").environment(member("db"))
    assert asked == {
        "SERF_EVENT": "query",
        "SERF_SELF_NAME": "db",
        "SERF_SELF_ROLE": "",
        "SERF_QUERY_NAME": "load",
        "SERF_QUERY_LTIME": "8",
    }


@pytest.mark.parametrize(
    ("payload", "stdin"), [(b"", b""), (b"v2", b"v2\n"), (b"a\n", b"a\n"), (b"\xff\0", b"\xff\0\n")]
)
def test_a_payload_ends_with_a_line_break(payload: bytes, stdin: bytes) -> None:
    assert user_event("x", 1, payload).stdin == query("x", 1, payload).stdin == stdin


def test_members_are_lines_of_name_address_role_and_tags() -> None:
    told = member_event("member-join", [member("a", role="web", dc="x"), member("b\tc\n", "::1")])

    assert told.stdin == b"a\t10.0.0.1\tweb\trole=web,dc=x\nb\\tc\\n\t::1\t\t\n"
    assert told.environment(member("a"))["SERF_EVENT"] == "member-join"
