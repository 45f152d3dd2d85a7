"""Only a command adds a key to another member or changes its primary key, and one at a time."""

import asyncio
from contextlib import aclosing

import pytest

from gossip import MemberSuspected, RotationError
from gossip.wire.keyring import fingerprint
from tests.gossip.rotations.pool import A, B, C, story

pytestmark = pytest.mark.slow


async def paused_rotation(pool, name, key, action="install"):
    """Return a rotation that has taken its steps up to an action, and holds its claim."""
    rotation = pool.up[name].keys.rotate(key)
    while (await pool.on(name, anext(rotation))).action != action:
        pass
    return rotation


# Newcomers


@pytest.mark.parametrize("caller", ["a", "n"])
@story
async def test_use_first_installs_the_key_at_a_newcomer(pool, caller):
    await pool.form("ab", (A,))
    await pool.change("a", "install", B)
    await asyncio.sleep(70)
    await pool.start("n", (A,), "a")
    await asyncio.sleep(5)
    assert pool.keys("n") == (A,)

    result = await pool.change(caller, "use", B)

    assert (result.ok, result.keys) == (True, {})
    assert {pool.keys(name) for name in pool.up} == {(B, A)}


@story
async def test_use_switches_nobody_if_a_member_cannot_take_the_key(pool):
    await pool.form("ab", (A, B))
    await pool.start("n", (A, *(bytes([number]) * 16 for number in range(63))), "a")
    await asyncio.sleep(5)

    result = await pool.change("a", "use", B)

    assert result.messages == {"n": "keyring has 64 keys, the limit is 64"}
    assert {pool.keys(name)[0] for name in pool.up} == {A}


@story
async def test_an_install_is_repeated_for_a_minute_also_through_newcomers(pool):
    await pool.form("ab", (A,))
    await pool.change("a", "install", B)

    for name, seed in ("nb", "on", "po"):
        await asyncio.sleep(25)
        await pool.start(name, (A,), seed)
    await asyncio.sleep(1)

    assert [pool.keys(name) for name in "nop"] == [(A, B), (A, B), (A,)]


@story
async def test_a_removed_key_is_not_repeated(pool):
    await pool.form("ab", (A,))
    await pool.change("a", "install", B)
    await pool.change("a", "remove", B)
    await asyncio.sleep(10)

    await pool.start("n", (A,), "b")
    await asyncio.sleep(1)

    assert pool.keys("n") == (A,)


@story
async def test_a_member_that_was_paused_does_not_repeat_an_old_install(pool):
    await pool.form("ab", (A,))
    await pool.change("a", "install", B)
    await asyncio.sleep(10)
    pool.loop.machines["b"].pause()
    await asyncio.sleep(120)
    pool.loop.machines["b"].resume()

    await pool.start("n", (A,), "b")
    await asyncio.sleep(1)

    assert pool.keys("n") == (A,)


@story
async def test_a_rotation_keeps_the_key_of_a_member_that_returns_after_its_last_listing(pool):
    await pool.form("abc", (A,))
    await pool.change("a", "install", B)
    await pool.leave("c")

    async def come_back(action):
        if action == "verify":
            await asyncio.sleep(10)
            assert await pool.start("c", (A,), "b")
            await asyncio.sleep(1)

    last = await pool.rotate("a", B, come_back)
    await asyncio.sleep(45)

    assert last.action == "remove"
    assert f"encrypts with the key with the fingerprint {fingerprint(A)}" in last.problem
    assert pool.is_whole()
    assert (await pool.rotate("a", B)).ok


# Claims


@story
async def test_other_changes_stop_while_a_rotation_runs(pool):
    await pool.form("abc", (A, C))
    rotation = await paused_rotation(pool, "a", B)

    rival = await pool.rotate("c", C)
    results = [await pool.change("c", "use", C), await pool.change("c", "remove", B)]

    assert rival.action == "install"
    assert f"is running, to the key with the fingerprint {fingerprint(B)}" in rival.problem
    assert [result.is_contested for result in results] == [True, True]
    assert {pool.keys(name) for name in pool.up} == {(A, C, B)}
    await pool.on("a", rotation)
    assert {pool.keys(name) for name in pool.up} == {(B,)}


@story
async def test_force_removes_a_leaked_spare_key_at_once(pool):
    await pool.form("abc", (A, C))
    rotation = await paused_rotation(pool, "a", B)

    assert (await pool.change("c", "remove", C, force=True)).ok

    assert {pool.keys(name) for name in pool.up} == {(A, B)}
    await pool.on("a", rotation.aclose())


@story
async def test_the_claim_of_a_crashed_rotation_ends_and_never_stops_its_repetition(pool):
    await pool.form("abcd", (A,))
    rotation = await paused_rotation(pool, "d", B)
    await pool.leave("d")
    await pool.on("d", rotation.aclose())

    assert "wait 5" in (await pool.rotate("a", C)).problem
    await asyncio.sleep(60)
    rotation = await paused_rotation(pool, "c", C)
    await pool.leave("c")
    await pool.on("c", rotation.aclose())

    assert (await pool.rotate("a", C)).ok


@story
async def test_changes_follow_each_other_without_a_pause(pool):
    await pool.form("abc", (A,))
    began = pool.loop.time()

    for name, key in zip("abcab", (B, C, A, C, B), strict=True):
        assert (await pool.rotate(name, key)).ok

    assert pool.loop.time() - began < 5


@story
async def test_a_rotation_that_another_has_overtaken_fails_and_removes_nothing(pool):
    await pool.form("abc", (A,))
    rotation = await paused_rotation(pool, "a", B, "verify")
    await asyncio.sleep(61)
    assert (await pool.rotate("c", C)).ok

    with pytest.raises(RotationError, match=f"stopped at remove: .* {fingerprint(C)}"):
        await pool.on("a", rotation)

    assert {pool.keys(name) for name in pool.up} == {(C,)}


# Ways to run a rotation


@story
async def test_awaiting_a_rotation_runs_all_steps_although_members_have_left(pool):
    await pool.form("abc", (A,))
    await pool.leave("c")

    steps = await pool.on("a", pool.up["a"].keys.rotate(B))

    assert [step.action for step in steps] == ["list", "install", "use", "verify", "remove"]
    assert pool.keys("a") == pool.keys("b") == (B,)


@story
async def test_a_rotation_that_is_closed_stops_and_frees_the_pool(pool):
    async def install_only():
        async with aclosing(pool.up["a"].keys.rotate(B)) as steps:
            async for step in steps:
                if step.action == "install":
                    break

    await pool.form("ab", (A,))

    await pool.on("a", install_only())
    await asyncio.sleep(1)

    assert pool.keys("b") == (A, B)
    assert (await pool.rotate("b", C)).ok


@pytest.mark.parametrize(("operation", "key"), [("use", B), ("remove", B)], ids=["use", "remove"])
@story
async def test_a_member_that_is_declared_failed_during_a_change_counts_as_missing(
    pool, operation, key
):
    await pool.form("abcde", (A, B), query_timeout_mult=200)
    pool.cut_off("e")
    await anext(pool.up["a"].subscribe(kinds=(MemberSuspected,)))
    assert "e" in pool.alive("a")  # but only until the first query has timed out

    result = await pool.change("a", operation, key)

    assert "e" not in pool.alive("a")
    assert (result.missing, result.num_nodes) == (["e"], 5)
