"""The layout of a command's help, and ``gossip help connection``."""

import re
from typing import Any

import pytest

from agent.commands import COMMANDS
from agent.commands.support.base import CONNECTION_FLAGS, Command, command_of
from agent.commands.support.help import command_help
from agent.flags import FORMAT, Flag, parse_flags

CONNECTION = "Connection options (`gossip help connection` explains them)"
CONNECTION_NAMES = [
    *("http-addr", "token", "token-file", "ca-file", "ca-path"),
    *("client-cert", "client-key", "tls-server-name"),
]


def sections(text: str) -> dict[str, str]:
    """The text under each heading of a help."""
    _before, *parts = re.split(r"^(\S.*)\n", text, flags=re.MULTILINE)
    return dict(zip(parts[::2], parts[1::2], strict=True))


def explained(text: str) -> list[str]:
    """The names of the flags that have an explanation below them."""
    return re.findall(r"^  -([\w-]+)(?:=<.*>)?\n {5}\S", text, flags=re.MULTILINE)


def example_help(*flags: Flag, **options: Any) -> str:
    command = Command("x", "", "Text.", flags=flags, examples=(), run=lambda _: 0, **options)
    return command_help(command)


@pytest.mark.parametrize("name", COMMANDS)
def test_own_flags_are_explained_once_and_connection_flags_are_named_last(
    gossip: Any, name: str
) -> None:
    flags = [flag for flag in command_of(name).flags if not flag.hidden]
    own = [flag.name for flag in flags if flag not in CONNECTION_FLAGS]

    first, _, last = gossip(name, "-h").out.partition(f"\n{CONNECTION}\n")

    assert sorted(explained(first)) == sorted(own)
    named = last.replace(",", " ").split()
    assert named == [f"-{flag.name}" for flag in flags if flag in CONNECTION_FLAGS]


def test_flags_without_a_group_are_sorted_with_format_last_and_without_hidden_ones() -> None:
    text = example_help(
        Flag("server", "A switch."),
        FORMAT,
        Flag("old", "Unused.", hidden=True),
        Flag("join", "An address.", value="address", many=True),
    )

    assert explained(sections(text)["Options"]) == ["join", "server", "format"]
    assert "  -join=<address>\n     An address. Can be given several times.\n" in text


def test_groups_come_first_in_their_order_and_an_empty_one_has_no_heading() -> None:
    groups = {"Job": (Flag("z", "Z."), Flag("b", "B.")), "Empty": (Flag("o", "O.", hidden=True),)}

    _usage, _examples, *rest = sections(example_help(Flag("a", "A."), flag_groups=groups)).items()

    assert [(heading, explained(text)) for heading, text in rest] == [
        ("Job", ["z", "b"]),
        ("Other options", ["a"]),
    ]


def test_only_the_connection_flags_that_a_command_takes_are_named() -> None:
    assert sections(example_help(*CONNECTION_FLAGS[:2]))[CONNECTION] == "\n  -http-addr, -token\n"


def test_a_flag_that_only_has_the_name_of_a_connection_flag_is_explained(gossip: Any) -> None:
    text = gossip("store", "-h").out

    assert "  -ca-file=<path>\n     CA that signed etcd's certificate.\n" in text
    assert CONNECTION not in text


@pytest.mark.parametrize("name", ["agent", "event", "record"])
def test_a_command_with_groups_has_each_own_flag_in_one(gossip: Any, name: str) -> None:
    assert explained(sections(gossip(name, "-h").out)["Other options"]) == ["format"]


@pytest.mark.parametrize(
    ("name", "heading", "flags"),
    [
        ("event", "Rollouts in batches", {"batch", "dry-run"}),
        ("event", "Which members get the event", {"where", "datacenter"}),
        ("agent", "Configuration files", {"config-dir", "hcl"}),
        ("agent", "Addresses and ports", {"bind", "http-port"}),
        ("agent", "Gossip", {"encrypt", "encrypt-file"}),
        ("agent", "Events and handlers", {"event-handler", "event-retention"}),
        ("agent", "Monitoring", {"notify", "notify-file", "report-checks"}),
    ],
)
def test_flags_stand_under_their_job(gossip: Any, name: str, heading: str, flags: set[str]) -> None:
    assert flags <= set(explained(sections(gossip(name, "-h").out)[heading]))


@pytest.mark.parametrize("argv", [("kv", "get"), ("record", "save"), ("acl", "create")])
def test_a_subcommand_shows_the_help_of_its_command(gossip: Any, argv: tuple[str, str]) -> None:
    assert gossip(*argv, "-h") == (0, gossip(argv[0], "-h").out, "")


def test_the_topic_explains_the_connection_flags(gossip: Any) -> None:
    code, out, err = gossip("help", "connection")

    assert (code, err) == (0, "")
    assert explained(out) == CONNECTION_NAMES
    assert "`gossip help connection`" in gossip("help").out


def test_the_examples_of_the_topic_have_only_flags_that_exist(gossip: Any) -> None:
    examples = re.findall(r"\$ gossip (\S+) (.*)", gossip("help", "connection").out)

    assert examples
    for name, arguments in examples:
        assert parse_flags(command_of(name).flags, arguments.split()).errors == []


def test_simulate_shows_what_users_do_and_names_the_rest_in_two_lines(gossip: Any) -> None:
    found = sections(gossip("simulate", "-h").out)

    shown = re.findall(r"\$ gossip simulate (\w+)", found["Examples"])
    assert shown == ["agents", "cluster", "run", "compare", "sweep", "examples"]
    assert found["More subcommands"].strip("\n").splitlines() == [
        "  Experiments on the protocol: simulate, scenarios, scenario, scale, model",
        "  Replays and self-tests: replay, campaign, plan, planted, fuzz, consistency",
    ]
