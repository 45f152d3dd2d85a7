"""Names and IDs of nodes are unique in a pool."""

import asyncio
import uuid
from typing import Any

import pytest

from agent.pools.names import ID_ADVICE, MIN_PURGE, NAME_ADVICE, Identities
from agent.pools.pool import Pool
from agent.pools.seeds import SeedSettings
from agent.version import BUILD
from gossip.events import Member, MemberStatus
from tests.support import internals
from tests.support.agents import agent_config, eventually
from tests.support.virtual_time import in_virtual_time

CLIENT = {"role": "node", "dc": "dc1"}
OURS, THEIRS = "0" * 35 + "1", "0" * 35 + "2"


# Node IDs


class Index:
    """Names and IDs over a pool that a test fills."""

    def __init__(self) -> None:
        self.pool: dict[str, Member] = {}
        self.free: set[str] = set()
        self.ids = Identities("me", OURS, self.pool.get, self.free.__contains__)

    def add(self, name: str, node_id: str, build: str = "1.8.7:b4adfb24") -> str | None:
        """Try to admit a member, and return the reason for a rejection."""
        newcomer = holder(name, node_id, build=build)
        problem = self.ids.admit([newcomer])
        if problem is None:
            self.pool[name] = newcomer
        return problem


def holder(
    name: str,
    node_id: str,
    status: MemberStatus = MemberStatus.ALIVE,
    build: str = "1.8.7:b4adfb24",
) -> Member:
    tags = CLIENT | {"build": build, "id": node_id}
    return Member(name, "10.0.0.1", 8301, tags, status, 1, 5, 2, 2, 5, 4)


def test_our_own_node_id_under_another_name_is_a_conflict() -> None:
    index = Index()
    assert index.add("x", OURS) == (
        f"Member 'x' has conflicting node ID '{OURS}' with this agent's ID: {ID_ADVICE}"
    )
    assert index.add("old", OURS, build="0.7.0:rev") is not None
    assert index.add("me", OURS) is None
    assert index.ids.admit([holder("x", OURS, MemberStatus.LEFT)]) is None


def test_a_node_id_of_another_member_is_a_conflict() -> None:
    index = Index()
    assert index.add("a", THEIRS) is None
    conflict = f"Member 'b' has conflicting node ID '{THEIRS}' with member 'a': {ID_ADVICE}"
    assert index.add("b", THEIRS) == conflict
    assert index.add("a", THEIRS, build="1.9.0:rev") is None, "an update is no conflict with itself"
    assert index.add("b", THEIRS) == conflict


def test_a_node_id_is_the_same_in_upper_and_lower_case() -> None:
    index = Index()
    held = THEIRS.replace("0", "a")
    assert index.add("a", held) is None
    assert index.add("b", held.upper()) is not None
    assert index.add("a", held.upper()) is None


def test_two_newcomers_in_one_merge_cannot_share_an_id() -> None:
    index = Index()
    both = [holder("a", THEIRS), holder("b", THEIRS)]
    assert index.ids.admit(both) == (
        f"Member 'b' has conflicting node ID '{THEIRS}' with member 'a': {ID_ADVICE}"
    )
    assert index.add("b", THEIRS) is None, "nothing of a refused merge is remembered"


@pytest.mark.parametrize("status", [MemberStatus.LEFT, MemberStatus.FAILED])
def test_the_former_name_of_a_renamed_node_conflicts_with_nobody(status: MemberStatus) -> None:
    index = Index()
    gone = holder("a", THEIRS, status)
    assert index.ids.admit([gone, holder("b", THEIRS)]) is None
    assert index.ids.admit([holder("b", THEIRS), gone]) is None
    assert index.ids.admit([holder("x", OURS, status)]) is None


@pytest.mark.parametrize("status", [MemberStatus.LEFT, MemberStatus.FAILED, MemberStatus.LEAVING])
def test_a_renamed_node_comes_back_when_the_former_is_gone(status: MemberStatus) -> None:
    index = Index()
    index.add("a", THEIRS)
    index.pool["a"] = holder("a", THEIRS, status)
    assert index.add("b", THEIRS) is None
    assert index.add("c", THEIRS) is not None


def test_a_node_id_that_its_holder_gave_up_is_free() -> None:
    index = Index()
    index.add("a", THEIRS)
    index.add("a", "0" * 35 + "3")
    assert index.add("b", THEIRS) is None


@pytest.mark.parametrize(
    ("build", "counts"),
    [
        ("0.8.4:rev", False),
        ("0.8.5:rev", True),
        ("v1.22.0:rev", True),
        ("1.8.7+ent:rev", True),
        ("", False),
        ("new", False),
        (f"{'9' * 5000}.1.1:rev", False),
        (BUILD, True),
    ],
)
def test_duplicate_ids_conflict_only_for_versions_with_unique_ids(build: str, counts: bool) -> None:
    index = Index()
    assert index.add("a", THEIRS, build=build) is None
    assert (index.add("b", THEIRS, build=build) is not None) is counts


def test_members_without_a_node_id_do_not_conflict() -> None:
    index = Index()
    assert index.add("a", "") is None
    assert index.add("b", "") is None


def test_s13_the_index_does_not_outgrow_the_pool() -> None:
    index = Index()
    for number in range(40):
        index.add(f"stays-{number}", f"id-{number}")
    for number in range(100, 2000):
        index.add("changes", f"id-{number}")
        index.add(f"gone-{number}", f"gone-{number}")
        del index.pool[f"gone-{number}"]
    for stored in (internals.known_ids(index.ids), internals.known_names(index.ids)):
        assert len(internals.indexed_names(stored)) <= max(MIN_PURGE, 2 * len(index.pool)) + 1
    for number in range(40):
        assert index.add("another", f"id-{number}") is not None


def test_admitting_costs_the_same_in_a_large_pool() -> None:
    looked_up: list[str] = []
    pool: dict[str, Member] = {}

    def find(name: str) -> Any:
        looked_up.append(name)
        return pool.get(name)

    ids = Identities("me", OURS, find, lambda _: False)
    for number in range(5000):
        pool[f"n{number}"] = holder(f"n{number}", f"id-{number}")
        assert ids.admit([pool[f"n{number}"]]) is None
    assert len(looked_up) < 4 * 5000


# Names


def has_name_of(newcomer: str, whose: str) -> str:
    return f"Member '{newcomer}' at 10.0.0.1:8301 has the name of {whose}: {NAME_ADVICE}"


def test_our_own_name_in_another_spelling_is_refused() -> None:
    index = Index()
    assert index.add("ME", THEIRS) == has_name_of("ME", "this agent, 'me'")
    assert index.ids.admit([holder("ME", THEIRS, MemberStatus.LEFT)]) is None
    assert index.ids.admit([holder("ME", THEIRS, MemberStatus.FAILED)]) is None


def test_the_name_of_a_member_in_another_spelling_is_refused_and_an_update_is_not() -> None:
    index = Index()
    assert index.add("web1", "a") is None
    assert index.add("WEB1", "b") == has_name_of("WEB1", "member 'web1' at 10.0.0.1:8301")
    assert index.add("web1", "a", build="1.9.0:x") is None
    assert index.add("web2", "b") is None


@pytest.mark.parametrize(
    ("status", "free", "keeps"),
    [
        (MemberStatus.LEAVING, True, True),
        (MemberStatus.FAILED, False, True),
        (MemberStatus.FAILED, True, False),
        (MemberStatus.LEFT, False, False),
    ],
)
def test_a_name_is_free_when_its_holder_left_or_failed_long_ago(
    status: MemberStatus, *, free: bool, keeps: bool
) -> None:
    index = Index()
    index.add("web1", "a")
    index.pool["web1"] = holder("web1", "a", status)
    index.free |= {"web1"} if free else set()
    assert (index.add("WEB1", "b") is not None) is keeps
    if not keeps:
        assert index.ids.admit([holder("web1", "a")]) == has_name_of(
            "web1", "member 'WEB1' at 10.0.0.1:8301"
        ), "who comes back finds it taken"


def test_reaping_a_member_frees_its_name() -> None:
    index = Index()
    index.add("web1", "a")
    del index.pool["web1"]
    assert index.add("WEB1", "b") is None
    assert index.add("web1", "a") is not None


def test_a_failed_agent_may_come_back_under_another_spelling() -> None:
    index = Index()
    index.add("web1", "a")
    index.pool["web1"] = holder("web1", "a", MemberStatus.FAILED)
    assert index.add("WEB1", "a") is None


def test_duplicate_names_from_one_existing_pool_are_admitted_together() -> None:
    index = Index()
    both = [holder("web1", "a"), holder("WEB1", "b")]
    assert index.ids.admit(both) is None
    for one in both:  # gossip checks each member again
        assert index.ids.admit([one]) is None
        index.pool[one.name] = one
    assert index.add("Web1", "c") is not None


def test_plain_serf_nodes_are_in_no_catalog_and_may_have_any_name() -> None:
    index = Index()
    plain = Member("ME", "10.0.0.1", 8301, {}, MemberStatus.ALIVE, 1, 5, 2, 2, 5, 4)
    assert index.ids.admit([plain]) is None


def test_only_names_are_compared_when_we_have_no_node_id() -> None:
    pool = {"a.dc1": holder("a.dc1", THEIRS)}
    wan = Identities("me.dc1", "", pool.get, lambda _: False)
    assert wan.admit([pool["a.dc1"]]) is None
    assert wan.admit([holder("b.dc1", THEIRS)]) is None
    assert wan.admit([holder("A.dc1", "b")]) is not None


# In pools, in virtual time


def lan(name: str) -> Pool:
    node_id = str(uuid.uuid5(uuid.NAMESPACE_DNS, name))
    config = agent_config(name).gossip_config(node_id, bind="0.0.0.0", port=8301)
    return Pool(
        "lan",
        config,
        rule=lambda _: None,
        node_id=node_id,
        seeds=SeedSettings(),
        give_up=lambda: None,
    )


def alive(pool: Pool) -> set[str]:
    members = pool.cluster.members()
    return {member.name for member in members if member.status is MemberStatus.ALIVE}


def test_the_name_of_a_failed_member_is_free_after_the_reclaim_time(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def work() -> None:
        clock = asyncio.get_running_loop().time
        pools = [lan(name) for name in ("a", "web1", "WEB1")]
        a, web1, newcomer = pools
        for pool in pools:
            await pool.start()
        await web1.cluster.join(["{}:{}".format(*a.cluster.local_address)])
        await web1.stop()
        await eventually(lambda: "web1" not in alive(a), within=60)
        failed_at = clock()

        await newcomer.cluster.join(["{}:{}".format(*a.cluster.local_address)])
        await eventually(lambda: "WEB1" in alive(a), within=120)

        assert clock() > failed_at + 30
        for pool in (a, newcomer):
            await pool.stop()

    in_virtual_time(work())
    assert 1 <= caplog.text.count("Member 'WEB1' at") <= 2, "for the join, and for all gossip"
