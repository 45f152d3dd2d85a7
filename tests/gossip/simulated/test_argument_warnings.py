"""Slips in the use of the library get a helpful message, and keep their outcome."""

from base64 import b64encode
from dataclasses import replace
from functools import partial
from typing import Protocol, runtime_checkable
from unittest.mock import Mock

import pytest

from gossip import (
    DeclaredFailed,
    Event,
    FiredEvent,
    Gap,
    LimitError,
    Member,
    MemberJoined,
    UserEvent,
)

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]


@runtime_checkable
class Named(Protocol):
    name: str


def plain(_event):
    yield


async def asynchronous(_event):
    yield


class Object:
    def __call__(self, _event):
        yield


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ({"kinds": (FiredEvent,)}, "name UserEvent in kinds and decode it with read_event"),
        ({"kinds": (FiredEvent, MemberJoined)}, "never yields a FiredEvent"),
        ({"kinds": (FiredEvent,), "after": ""}, "never yields a FiredEvent"),
        ({"kinds": (Member,)}, "will yield no event"),
        ({"kinds": (Gap,)}, "will yield no event"),
        ({"kinds": ()}, "will yield no event"),
    ],
)
def test_a_subscription_that_waits_in_vain_gets_a_warning(gossip_cluster, caplog, options, warning):
    gossip_cluster["node1"].subscribe(**options)

    (record,) = caplog.records
    assert (record.levelname, warning in record.message) == ("WARNING", True)


def test_a_subscription_that_can_yield_gets_no_warning(gossip_cluster, caplog):
    cluster = gossip_cluster["node1"]
    for kinds in (None, (UserEvent, FiredEvent), (DeclaredFailed,), (Event,), (object,), (Named,)):
        cluster.subscribe(kinds=kinds).close()
    for kinds in (None, (), (Gap,)):
        cluster.subscribe(kinds=kinds, after="").close()

    assert caplog.messages == []


@pytest.mark.parametrize("generator", [plain, asynchronous, partial(plain), Object()])
async def test_a_handler_that_is_a_generator_gets_a_warning(gossip_cluster, caplog, generator):
    cluster = gossip_cluster["node1"]

    cluster.on_event("a", generator)
    cluster.on_event("b", print, on_missed=generator)
    cluster.on_query("c", generator)
    cluster.on_query("d", Object)
    cluster.on_event("e", print, on_missed=Mock(spec=plain))

    assert caplog.messages == [
        f"{what} contains yield, so its body will never run"
        for what in ("the event handler for 'a'", "on_missed for 'b'", "the query handler for 'c'")
    ]


async def test_a_star_in_the_name_of_a_handler_gets_a_warning(gossip_cluster, caplog):
    gossip_cluster["node1"].on_event("flag.*", print)

    (message,) = caplog.messages
    assert "'flag.*' gets only events with exactly that name" in message


def test_members_are_hashable_and_still_differ_by_their_tags(gossip_cluster):
    member = gossip_cluster["node1"].local_member()

    assert len({member, replace(member, tags={}), replace(member, tags={"a": "b"})}) == 2


@pytest.mark.parametrize(
    ("key", "ending"),
    [(b64encode(bytes(32)) + b"\n", "long; it is still base64, so decode it"), (bytes(45), "long")],
)
async def test_a_key_that_is_still_base64_is_recognized(gossip_cluster, key, ending):
    with pytest.raises(LimitError, match=f"^a key of 45 bytes is not 16, 24 or 32 bytes {ending}$"):
        await gossip_cluster["node1"].keys.install(key)
