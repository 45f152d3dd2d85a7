"""``keyring -use`` and ``-remove`` lock nobody out. Each test follows the advice of a refusal."""

import pytest

from gossip.events import MemberStatus
from gossip.wire.keyring import encode_key
from tests.agent.commands.fake_agent import Answer, member
from tests.agent.commands.test_keyring import PATH, pool
from tests.agent.commands.test_server_advice import at
from tests.agent.pools.test_keyring_datacenters import ring
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, NEW_KEY
from tests.support.notifying import WATCHFUL

pytestmark = pytest.mark.slow

OLD, NEW = encode_key(KEY), encode_key(NEW_KEY)
BOTH = {OLD: 2, NEW: 2}


def methods(fake):
    return [request.method for request in fake.requests_for(PATH)]


@pytest.mark.parametrize("way_on", ["return", "force-leave", "force"])
@pytest.mark.parametrize(("flag", "keys"), [("use", [NEW, OLD]), ("remove", [OLD])])
async def test_each_way_past_a_member_that_is_down(gossip, flag, keys, way_on):
    async with running("one", pool=WATCHFUL, encrypt=OLD) as one:
        async with running("two", encrypt=OLD) as two:
            await one.agent.join(two.gossip)
        await eventually(lambda: one.agent.cluster.member("two").status is MemberStatus.FAILED)
        assert (await at(one, gossip, f"keyring -install={NEW}")).code == 0

        code, _, err = await at(one, gossip, f"keyring -{flag}={NEW}")

        assert (code, ring(one)) == (1, [OLD, NEW])
        assert "could be locked out: two. Repeat this once they are back" in err
        assert "`gossip force-leave NAME`" in err
        assert err.endswith("add -force\n")
        assert NEW not in err
        line = f"keyring -{flag}={NEW}" + " -force" * (way_on == "force")
        if way_on == "return":
            async with running("two", encrypt=OLD, node_id=two.agent.config.node_id) as two:
                await two.agent.join(one.gossip)
                await eventually(lambda: one.agent.cluster.count(MemberStatus.ALIVE) == 2)
                assert ring(two) == [OLD]  # so -use has to install the key there
                assert (await at(one, gossip, line)).code == 0
                assert ring(two) == keys
        else:
            if way_on == "force-leave":
                assert (await at(one, gossip, "force-leave two")).code == 0
            assert (await at(one, gossip, line)).code == 0
        assert ring(one) == keys


@pytest.mark.parametrize("flag", ["-use", "-remove"])
@pytest.mark.parametrize(
    ("listing", "reason"),
    [
        (Answer.of([pool(BOTH, ExpectedNodes=["d\x1b", "c"])]), "locked out: c, d\\x1b."),
        (
            Answer.of([pool(BOTH, WAN=True), pool(BOTH, Datacenter="dc2", FailedNodes=["c"])]),
            "locked out: c.dc2.",
        ),
        (Answer.of([pool(BOTH, WAN=True, MissesSeed=True)]), "a seed in retry_join_wan"),
        (Answer(500, b"dc2 (LAN) error: No path to datacenter\n\n"), "once they are back"),
        (
            Answer.of([pool({OLD: 2}, Messages={"a": "truncated key list"}, FailedNodes=["c"])]),
            "locked out: c.",
        ),
    ],
    ids=["expected back", "failed elsewhere", "silent seed", "lost datacenter", "truncated list"],
)
def test_a_refusal_changes_nothing_and_force_gets_past_it(fake, gossip, flag, listing, reason):
    fake.answer(PATH, listing, Answer())
    fake.set_members(member("a"), member("b"))

    code, _, err = gossip("keyring", flag, NEW)

    assert (code, methods(fake)) == (1, ["GET"])
    assert all(part in err for part in ("nothing was changed", reason, "add -force")), err
    assert gossip("keyring", flag, NEW, "-force").code == 0
    assert methods(fake) == ["GET", "PUT" if flag == "-use" else "DELETE"]


@pytest.mark.parametrize(
    ("flag", "key", "listed"),
    [
        ("-remove", NEW, pool({OLD: 2})),
        ("-use", OLD, pool({OLD: 2})),
        ("-use", OLD, pool(BOTH, PrimaryKeys={OLD: 2})),
    ],
)
def test_what_changes_nothing_passes_while_a_member_is_down(fake, gossip, flag, key, listed):
    fake.answer(PATH, Answer.of([listed | {"FailedNodes": ["c"]}]), Answer())

    assert gossip("keyring", flag, key).code == 0


def test_force_is_not_advised_where_it_cannot_help(fake, gossip):
    fake.answer(PATH, Answer(403, b"Permission denied"))

    code, _, err = gossip("keyring", "-use", NEW)

    assert (code, "-force" in err) == (1, False)


# The member list is blocked

MEMBERS, SELF = "/v1/agent/members", "/v1/agent/self"
BLOCKED = Answer(403, b"Endpoint is blocked by agent configuration")


@pytest.mark.parametrize("prefix", [MEMBERS, "/v1/agent"])
async def test_all_three_steps_succeed_without_the_member_list(gossip, prefix):
    async with running("one", encrypt=OLD, http_config={"block_endpoints": (prefix,)}) as one:
        for step in (f"-install={NEW}", f"-use={NEW}", f"-remove={OLD}"):
            code, _, err = await at(one, gossip, f"keyring {step}")
            assert (code, err) == (0, "")

        assert ring(one) == [NEW]


async def test_a_member_that_is_down_is_named_without_the_member_list(gossip):
    blocked = {"block_endpoints": ("/v1/agent",)}
    async with running("one", pool=WATCHFUL, encrypt=OLD, http_config=blocked) as one:
        async with running("two", encrypt=OLD) as two:
            await one.agent.join(two.gossip)
        await eventually(lambda: one.agent.cluster.member("two").status is MemberStatus.FAILED)
        assert (await at(one, gossip, f"keyring -install={NEW}")).code == 0

        for flag in ("use", "remove"):
            code, _, err = await at(one, gossip, f"keyring -{flag}={NEW}")

            assert (code, ring(one)) == (1, [OLD, NEW])
            assert "could be locked out: two." in err


def counts(**failed):
    return Answer.of({"Stats": {pool: {"failed": count} for pool, count in failed.items()}})


@pytest.mark.parametrize(
    ("own", "reason"),
    [
        (counts(serf_lan="0", serf_wan="0"), ""),
        (counts(serf_lan="2", serf_wan="0"), "locked out: 2 failed in the LAN pool."),
        (counts(serf_lan="0", serf_wan="1"), "locked out: 1 failed in the WAN pool."),
        (counts(serf_lan="0"), f"Allow {MEMBERS} or {SELF}"),
        (counts(serf_lan="0", serf_wan=None), f"Allow {MEMBERS} or {SELF}"),
        (Answer.of([]), f"Allow {MEMBERS} or {SELF}"),
        (BLOCKED, f"Allow {MEMBERS} or {SELF}"),
    ],
    ids=["none", "LAN", "WAN", "one count", "no number", "another shape", "blocked too"],
)
def test_at_consul_the_counts_of_failed_members_replace_the_member_list(fake, gossip, own, reason):
    fake.answer(PATH, Answer.of([pool(BOTH, WAN=True), pool(BOTH)]), Answer())
    fake.answer(MEMBERS, BLOCKED)
    fake.answer(SELF, own)

    code, _, err = gossip("keyring", "-use", NEW)

    if reason:
        assert (code, methods(fake)) == (1, ["GET"])
        assert all(part in err for part in ("nothing was changed", reason, "add -force")), err
    else:
        assert (code, methods(fake)) == (0, ["GET", "PUT"])
