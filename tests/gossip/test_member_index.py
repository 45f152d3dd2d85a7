"""The index answers as a pass over the member list would, and looks only at what has changed."""

from dataclasses import replace
from random import Random
from unittest.mock import patch

import pytest

from gossip import Config, MemberStatus
from gossip.serf.status import members
from gossip.serf.status.members import MemberRegistry, SerfMember
from gossip.serf.tags import encode_own_tags
from gossip.view import member_index
from gossip.view.member_index import MemberIndex
from gossip.wire.values import encode_tags
from tests.support.rigs import info_of

MARKED = encode_own_tags({"id": "x"})


@pytest.fixture
def registry():
    return MemberRegistry(Config.lan("me"), lambda *_: None)


def put(registry, name, tags=None, status=MemberStatus.ALIVE, host=1, *, is_marked=False):
    info = replace(info_of(name), meta=encode_tags(tags or {}), addr=bytes((10, 0, 0, host)))
    if is_marked:
        info = replace(info, meta=MARKED)
    member = registry.get(name) or SerfMember(info)
    member.info = info
    registry.relist(member, status, None, 0.0)


@pytest.mark.parametrize("seed", range(3))
def test_it_agrees_with_the_list_after_any_changes(registry, monkeypatch, seed):
    monkeypatch.setattr(members, "MAX_UNINDEXED", 6)
    monkeypatch.setattr(member_index, "MAX_GROUPINGS", 2 + seed)
    dice, index = Random(seed), MemberIndex(registry)
    applied, followed = index.refresh(), []
    for _ in range(100):
        for _ in range(dice.randrange(9)):
            name = dice.choice("abcdef")
            if (member := registry.get(name)) and dice.random() < 0.4:
                registry.erase(member, 0.0)
            else:
                tags = {key: dice.choice(("", "x")) for key in "kl" if dice.random() < 0.7}
                status = dice.choice((MemberStatus.ALIVE, MemberStatus.FAILED))
                put(
                    registry, name, tags, status, dice.choice((1, 2)), is_marked=dice.random() < 0.3
                )
        listed = registry.views()

        assert index.candidates("faz", {}) == [one for one in listed if one.name in "fa"]
        assert index.at_address("10.0.0.2") == [one for one in listed if one.addr == "10.0.0.2"]
        for key, value in (("k", "x"), ("l", "")):
            tagged = [one for one in listed if one.tags.get(key) == value]
            assert index.candidates((), {key: value}) == tagged
        capable = [
            one.name for one in listed if "id" in one.tags and one.status is MemberStatus.ALIVE
        ]
        assert list(index.capable()) == capable
        assert (index.has_live_node_id("x"), index.has_live_node_id(None)) == (bool(capable), False)
        while applied.following:
            applied = applied.following
            followed = [one for one in followed if one not in applied.removed] + applied.added
        assert sorted(followed, key=listed.index) == listed


def test_a_lookup_looks_only_at_the_changed_members(registry):
    index = MemberIndex(registry)
    for number in range(50):
        put(registry, f"m{number}")
    assert index.candidates((), {"app": "web"}) == []
    put(registry, "web", {"app": "web"})

    with patch.object(registry, "view", wraps=registry.view) as looks:
        assert [one.name for one in index.candidates((), {"app": "web"})] == ["web"]

    assert looks.call_count == 1


def test_changes_are_noted_only_for_an_index_and_up_to_a_bound(registry, monkeypatch):
    monkeypatch.setattr(members, "MAX_UNINDEXED", 2)
    put(registry, "a")
    assert registry.unindexed is None

    MemberIndex(registry).refresh()
    for name in "bcd":
        put(registry, name)

    assert registry.unindexed is None
