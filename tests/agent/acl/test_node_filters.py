"""A node filter that an agent made is shown only to tokens that may read the members in it."""

import pytest

from agent.acl.node_filters import HIDDEN, shown_event
from agent.acl.rights import Rights
from agent.config.rule_language import parse_rules
from agent.delivery.parts import filter_for, names_in
from gossip.consul_events import FiredEvent, InRollout, Step, TagSelector

READS_WEB = Rights(parse_rules('node "web" { policy = "read" }'), allow=False)
WHERE = {"tag_selector": TagSelector(("app=shop",))}
TURN = {"rollout": InRollout("", 1, next(iter(Step)))}


@pytest.mark.parametrize(
    "names",
    [[], ["a"], ["web", "web-1"], ["w1.lan", "w2.lan"], ["a|^b", "a$\\", "(?:c)\n"], ["a|", "|a"]],
)
def test_the_names_of_a_filter_are_recovered(names):
    assert names_in(filter_for(names)) == names


@pytest.mark.parametrize(
    ("node_filter", "marks", "is_shown"),
    [
        ("^db-1$", WHERE, False),
        ("^db-1$", TURN, False),
        ("^(?:db|web)-1$", WHERE, False),
        ("^db-(?:1|2)$", {}, False),  # the event had no room for its tags
        ("^web-(?:1|2)$|^db-1$", {}, False),  # the joined parts of a retry
        ("unknown form", WHERE, False),
        ("^web-(?:1|2)$", WHERE, True),
        ("^web-(?:1|2)$|^web-3$", WHERE, True),
        ("^$", TURN, True),
        *((own, {}, True) for own in ("", "db.", "^db-1$", "^(db-1|db-2)$", "^(?:db-1|db-2)$")),
    ],
)
def test_a_filter_is_hidden_if_an_agent_named_an_unreadable_member(node_filter, marks, is_shown):
    event = FiredEvent("", "deploy", node_filter=node_filter, **marks)

    assert shown_event(event, READS_WEB).node_filter == (node_filter if is_shown else HIDDEN)
    assert shown_event(event, Rights(parse_rules(""), allow=True)) is event
    assert shown_event(event, None) is event
