"""The table of ``gossip receipts``, if one ID was used for several payloads, and ``-expect``."""

from base64 import b64encode

import pytest

from tests.agent.commands.fake_agent import Answer

ID = "7c9e6679-7425-40de-944b-e07fc1f90ae7"
COMPLETE = {
    "Complete": True,
    "Reason": "",
    "Members": {},
    "Unfinished": None,
    "Unknown": [],
    "Retained": [],
    "Behind": [],
    "Ahead": [],
    "Mixed": False,
}


def table(fake, gossip, **payloads):
    """Return the rows for members that have handled `ID`. None is a payload that was not kept."""
    run = {"State": "handled", "Exit": 0, "Right": True, "ID": ID, "LTime": 3}
    members = {
        name: run | {"Payload": None if payload is None else b64encode(payload).decode()}
        for name, payload in payloads.items()
    }
    fake.answer("/v1/event/receipts/deploy", Answer.of(COMPLETE | {"Members": members}))
    return [" ".join(line.split()) for line in gossip("receipts", "deploy").out.splitlines()]


def test_each_member_is_shown_with_the_payload_that_it_ran(fake, gossip):
    rows = table(fake, gossip, a=b"v1", b=b"v2", c=b"v1")

    assert rows == ["v1 handled a, c", "v2 handled b"]


def test_an_empty_payload_does_not_borrow_another(fake, gossip):
    rows = table(fake, gossip, a=b"v1", b=b"")

    assert rows == ["v1 handled a", f"({ID[:13]}) handled b"]


def test_a_payload_that_was_not_kept_is_taken_for_the_only_known_one(fake, gossip):
    assert table(fake, gossip, a=None, b=b"v1") == ["v1 handled a, b"]


def test_a_payload_that_was_not_kept_is_not_guessed_among_several(fake, gossip):
    rows = table(fake, gossip, a=None, b=b"v1", c=b"v2")

    assert rows == [f"({ID[:13]}) handled a", "v1 handled b", "v2 handled c"]


@pytest.mark.parametrize(
    ("echo", "code"), [({"Expect": "djE="}, 0), ({"Expect": "djI="}, 1), ({}, 1)]
)
def test_a_verdict_counts_only_for_the_payload_that_was_expected(fake, gossip, echo, code):
    fake.answer("/v1/event/receipts/deploy", Answer.of(COMPLETE | echo))

    result = gossip("receipts", "-expect=v1", "deploy")

    assert result.code == code
    assert ("has not checked the payload" in result.err) == bool(code)
