"""The selector flags of ``gossip event`` and ``gossip query``."""

import pytest

from tests.agent.commands.fake_agent import Answer, member


@pytest.mark.parametrize("command", ["event", "event -batch=1", "event -service=db", "query"])
def test_an_empty_or_contradictory_selector_sends_nothing(fake, gossip, command):
    empty = ("-tag=env=", "-where=env=", "-where=", "-member=")
    for flags in (*empty, "-where=env", "-where=env=a -where=env=b", "-member=a -member="):
        code, out, _ = gossip(*command.split(), *flags.split(), "deploy")
        assert (code, out, fake.requests) == (1, "", []), flags


@pytest.mark.parametrize(
    "command", ["event -node=", "event -service=", "event -service= -tag=", "query -node= -tag="]
)
def test_an_empty_pattern_sends_nothing(fake, gossip, command):
    fake.answer("/v1/agent/query/x", Answer.of({"Replies": []}))

    code, _, err = gossip(*command.split(), "x")

    assert (code, fake.requests) == (1, [])
    assert err.count("leave the flag out") == command.count("=")
    assert gossip(command.split()[0], "x").code == 0


def test_an_empty_filter_beside_another_sends_nothing(fake, gossip):
    assert (gossip("event", "-node=", "-node=n0", "x").code, fake.requests) == (1, [])


@pytest.mark.parametrize("command", ["event -forget", "receipts"])
def test_an_empty_filter_neither_forgets_nor_judges(fake, gossip, command):
    code, _, _ = gossip(*command.split(), "-node=", "deploy")

    assert (code, fake.requests) == (1, [])


@pytest.mark.parametrize(
    ("command", "named"),
    [
        ("event -tag=env=pre", '"preprod". For an exact match, use -where=env=pre.\n'),
        ("event -tag=env=pre -batch=1 -dry-run", '"preprod"'),
        ("query -tag=env=prod", '"preprod"'),
        ("event -node=web", '"web-1", "web-10". For an exact match, use -member=web.\n'),
        ("event -node=db -node=web", '"web-10"'),
        ("event -node=web-1 -node=web-10", ""),
        ("event -node=^web", ""),
        ("event -node=web-1 -datacenter=dc2", ""),
        ("event -tag=env=prod -member=web-1", ""),
        ("query -tag=env=prod -node=web-1", ""),
    ],
)
def test_a_plain_word_that_matches_a_part_gets_a_warning(fake, gossip, command, named):
    fake.members = [member("web-1", env="prod"), member("web-10", env="preprod"), member("db")]
    fake.answer("/v1/agent/query/x", Answer.of({"Replies": []}))
    listed = {"Status": 1, "Confirms": True, "MayLackService": False, "Sent": False}
    plan = {"Members": {"web-1": listed | {"Unconfirmed": False}}, "Unknown": [], "Agent": "db"}
    plan |= {"Parameters": ["member-tag", "maintenance"], "Failures": 0, "Maintenance": []}
    fake.answer("/v1/internal/rollout/plan/x", Answer.of(plan))

    code, _, err = gossip(*command.split(), "x")

    assert code == 0
    assert named in err if named else not err


@pytest.mark.parametrize(
    "flags",
    [
        "-tag=env=prod",
        "-tag=env=prod -batch=1",
        "-tag=env=prod -batch=1 -dry-run",
        "-tag=env=prod -datacenter=*",
        "-tag=env=prod -datacenter=dc1",
        "-tag=env=prod -member=web-10",
        "-node=web-1",
        "-node=web-1 -retain",
        "-node=db -node=web-1",
    ],
)
def test_a_word_that_is_a_whole_value_and_a_part_of_another_fires_nothing(fake, gossip, flags):
    fake.members = [member("web-1", env="prod"), member("web-10", env="preprod"), member("db")]

    code, _, err = gossip("event", *flags.split(), "x", "v1")

    assert (code, [one.path for one in fake.requests]) == (1, ["/v1/agent/members"])
    assert err.startswith("Nothing was fired.")


def test_receipts_are_not_read_from_an_empty_datacenter(fake, gossip):
    code, _, err = gossip("receipts", "-datacenter=", "-expect=v2", "deploy")
    assert (code, fake.requests, "leave the flag out" in err) == (1, [], True)


def test_a_refused_member_list_does_not_stop_the_event(fake, gossip):
    fake.answer("/v1/agent/members", Answer(status=403))
    assert gossip("event", "-node=web", "x").code == 0
