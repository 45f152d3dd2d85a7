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
def test_an_empty_optional_filter_only_gets_a_warning(fake, gossip, command):
    fake.answer("/v1/agent/query/x", Answer.of({"Replies": []}))

    code, _, err = gossip(*command.split(), "x")

    (request,) = fake.requests
    assert (code, request.query.keys() & {"node", "service", "tag"}) == (0, set())
    assert err.count("is empty, so it excludes no member") == command.count("=")


def test_an_empty_filter_beside_another_is_not_said_to_select_everybody(fake, gossip):
    code, _, err = gossip("event", "-node=", "-node=n0", "x")

    assert (code, fake.requests) == (1, [])
    assert "excludes no member" not in err


@pytest.mark.parametrize("command", ["event -forget", "receipts"])
def test_an_empty_filter_neither_forgets_nor_judges(fake, gossip, command):
    code, _, _ = gossip(*command.split(), "-node=", "deploy")

    assert (code, fake.requests) == (1, [])


@pytest.mark.parametrize(
    ("command", "named"),
    [
        ("event -tag=env=prod", '"preprod". For an exact match, use -where=env=prod.\n'),
        ("event -tag=env=prod -batch=1 -dry-run", '"preprod"'),
        ("query -tag=env=prod", '"preprod"'),
        ("event -node=web-1", '"web-10". For an exact match, use -member=web-1.\n'),
        ("event -node=db -node=web-1", '"web-10"'),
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


def test_a_refused_member_list_does_not_stop_the_event(fake, gossip):
    fake.answer("/v1/agent/members", Answer(status=403))
    assert gossip("event", "-node=web", "x").code == 0
