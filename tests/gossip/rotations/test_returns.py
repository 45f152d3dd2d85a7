"""By returning, a member can only lose keys, or switch to the one in its own configuration."""

import asyncio
import errno

import pytest

from gossip.driver import keyring_file
from gossip.driver.keyring_file import read_keyring
from simulations.replay.replay import Replay
from tests.gossip.rotations.pool import A, B, C, D, story

pytestmark = pytest.mark.slow


async def miss_a_rotation(pool, names="c"):
    """The pool moves from A to B while these members are off."""
    await pool.form(f"ab{names}", (A,))
    for name in names:
        await pool.leave(name)
    assert (await pool.rotate("a", B)).ok


# The configured key


@story
async def test_a_member_that_missed_a_rotation_needs_the_new_key(pool):
    await miss_a_rotation(pool)
    assert not await pool.start("c", (A,), "a")
    await pool.leave("c")

    assert await pool.start("c", (B,), "a")

    assert pool.keys("c") == read_keyring(pool.folder / "c/keyring_file") == (B,)
    await asyncio.sleep(5)
    assert pool.is_whole()


@story
async def test_a_member_that_has_the_new_key_as_a_spare_switches_only_if_it_is_configured(pool):
    await pool.form("abc", (A,))
    await pool.change("a", "install", B)
    await pool.leave("c")
    assert (await pool.rotate("a", B)).ok
    assert not await pool.start("c", (A,), "a")
    await pool.leave("c")

    assert await pool.start("c", (B,), "a")
    assert pool.keys("c") == (B,)


@story
async def test_a_former_peer_proves_the_rotation_without_any_seed(pool):
    await pool.form("abc", (A,))
    await pool.crash("c")
    await asyncio.sleep(60)
    await pool.on("a", pool.up["a"].keys.rotate(B, ignore_failed=True))

    await pool.start("c", (B,))
    await asyncio.sleep(10)

    assert pool.is_whole()


@story
async def test_a_member_that_joined_after_the_rotation_proves_it_too(pool):
    await miss_a_rotation(pool)
    assert await pool.start("n", (B,), "a")
    await pool.leave("n")
    await pool.start("n", (B,))  # alone, with what its files remember

    assert await pool.start("c", (B,), "n")


@story
async def test_two_outdated_members_that_meet_each_other_first_are_both_repaired(pool):
    await miss_a_rotation(pool, "cd")
    await pool.start("c", (B,))
    assert await pool.start("d", (B,), "c")

    assert await pool.join("c", "a")
    assert await pool.join("d", "a")
    await asyncio.sleep(30)

    assert pool.is_whole()
    assert {pool.keys(name) for name in pool.up} == {(B,)}


@story
async def test_a_switch_that_cannot_be_saved_does_not_happen(pool, monkeypatch):
    def disk_full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    await miss_a_rotation(pool)
    with monkeypatch.context() as patched:
        patched.setattr(keyring_file, "write_keyring", disk_full)
        assert not await pool.start("c", (B,), "a")
        assert pool.keys("c") == (A,)

    assert await pool.join("c", "a")


@story
async def test_a_retired_key_in_the_configuration_does_not_come_back(pool):
    """Not even if a peer that uses it lists the current key as removed."""
    await pool.form("ab", (A,))
    assert (await pool.rotate("a", B)).ok
    await pool.start("x", (A, B))
    await pool.change("x", "remove", B)
    await pool.leave("b")

    assert not await pool.start("b", (A,), "x")
    assert await pool.join("b", "a")

    assert pool.keys("a") == pool.keys("b") == (B,)


@story
async def test_a_clone_with_the_key_of_another_pool_bridges_nothing(pool):
    await pool.form("ab", (A,))
    await pool.form("st", (C,))
    assert (await pool.rotate("s", D)).ok
    await pool.leave("b")

    assert not await pool.start("b", (D,), "s")
    assert await pool.join("b", "a")
    await asyncio.sleep(40)

    assert pool.keys("b") == (A,)
    assert pool.is_whole("ab")
    assert pool.is_whole("st")


@story
async def test_a_renamed_clone_with_another_key_never_joins_production(pool):
    await pool.form("ab", (A,))
    pool.copy_disk("b", "x")

    assert not await pool.start("x", (C,), "a")
    await asyncio.sleep(40)

    assert pool.keys("x") == (C,)
    assert pool.is_whole("ab")


@story
async def test_a_start_with_both_keys_repairs_a_member_without_a_keyring_file(pool):
    await miss_a_rotation(pool)

    assert await pool.start("c", (B, A), "a", files=("snapshot",))
    await asyncio.sleep(70)

    assert pool.is_whole()
    assert pool.keys("a") == (B,)


@story
async def test_the_repair_works_before_the_pool_has_removed_the_old_key(pool):
    await pool.form("abc", (A,))
    await pool.leave("c")
    await pool.change("a", "install", B)
    await pool.change("a", "use", B)

    assert await pool.start("c", (B,), "a")
    assert pool.keys("c") == (B, A)


@story
async def test_a_removed_key_repairs_a_member_once_it_is_configured_anew(pool):
    await pool.form("abc", (A,))
    await pool.change("a", "install", B)
    await pool.change("a", "remove", B)
    await pool.leave("c")
    assert (await pool.rotate("a", B)).ok

    assert await pool.start("c", (B,), "a")
    assert pool.keys("c") == (B,)


@story
async def test_a_member_without_a_record_switches_only_if_it_is_given_both_keys(pool):
    await pool.form("abc", (A,), files=("keyring_file",))
    await pool.leave("c")
    assert (await pool.rotate("a", B)).ok
    assert not await pool.start("c", (B,), "a", files=("keyring_file",))
    await pool.leave("c")

    assert await pool.start("c", (B, A), "a", files=("keyring_file",))
    assert pool.keys("c") == (B,)


@story
async def test_a_member_with_new_seeds_brings_no_log_into_a_pool_that_once_had_its_key(pool):
    files = ("snapshot", "event_log", "keyring_file")
    await pool.form("ab", (A,), files=files)
    await pool.form("st", (A,), files=files)
    assert (await pool.rotate("a", B)).ok

    for _ in range(2):
        await pool.leave("t")
        assert not await pool.start("t", (B,), "a", files=files)
        assert pool.keys("t") == (A,)


@story
async def test_new_seeds_repair_a_member_that_the_pool_still_lists(pool):
    files = ("snapshot", "event_log", "keyring_file")
    await pool.form("abc", (A,), files=files)
    await pool.leave("a")
    assert (await pool.rotate("b", B)).ok

    assert await pool.start("a", (B,), "c", files=files)


# Spare keys


@story
async def test_two_members_that_were_cut_off_together_drop_a_removed_key(pool):
    await pool.form("abcd", (A, B))
    pool.loop.network.cut("link", lambda one, other: (one.name in "cd") != (other.name in "cd"))
    await asyncio.sleep(300)
    await pool.change("a", "remove", B)

    pool.loop.network.mend()
    await asyncio.sleep(120)

    assert {pool.keys(name) for name in pool.up} == {(A,)}


@story
async def test_an_outdated_list_does_not_drop_a_key_that_was_installed_again(pool):
    await pool.form("abcd", (A,))
    assert (await pool.rotate("a", B)).ok
    await pool.leave("d")
    await pool.change("a", "install", A)
    await pool.leave("c")
    await pool.change("a", "use", A)
    await pool.start("d", (B,))

    assert await pool.start("c", (B,), "d")

    assert await pool.join("c", "a")
    assert pool.keys("c") == (B, A)


@story
async def test_the_second_removal_of_a_key_is_not_taken_for_the_first(pool):
    await pool.form("abc", (A, B))
    await pool.change("a", "remove", B)
    await pool.change("a", "install", B)
    await pool.leave("c")
    await pool.change("a", "remove", B)

    await pool.start("c", (A,), "a")
    await asyncio.sleep(1)

    assert pool.keys("c") == (A,)


@story
async def test_a_spare_key_is_dropped_at_the_first_member_that_remembers_its_removal(pool):
    await pool.form("abcd", (A, B))
    await pool.leave("c")
    await pool.leave("d")
    await pool.change("a", "remove", B)
    await pool.start("c", (A,))
    assert await pool.start("d", (A,), "c")
    await asyncio.sleep(3600)
    assert pool.keys("d") == (A, B)

    assert await pool.join("d", "a")
    await asyncio.sleep(40)

    assert {pool.keys(name) for name in pool.up} == {(A,)}
    assert read_keyring(pool.folder / "d/keyring_file") == (A,)


@story
async def test_a_paused_member_drops_a_spare_key_that_was_removed_meanwhile(pool):
    await pool.form("abc", (A,), files=())
    await pool.change("a", "install", B)
    pool.cut_off("c")
    pool.loop.machines["c"].pause()
    await asyncio.sleep(120)
    await pool.change("a", "remove", B)
    await asyncio.sleep(30)

    pool.loop.network.mend()
    pool.loop.machines["c"].resume()
    await asyncio.sleep(60)

    assert pool.keys("c") == (A,)


@story
async def test_a_private_spare_key_neither_spreads_nor_is_dropped(pool):
    await pool.form("ab", (A, B))
    await pool.change("a", "remove", B)
    await pool.start("c", (A, C), "a")
    await pool.leave("c")

    await pool.start("c", (A,), "a")
    await asyncio.sleep(70)

    assert [pool.keys(name) for name in "abc"] == [(A,), (A,), (A, C)]


@story
async def test_a_removed_key_can_be_installed_again_as_a_rollback(pool):
    await pool.form("abc", (A,))
    assert (await pool.rotate("a", B)).ok
    await pool.leave("c")  # it remembers that A was removed
    await pool.change("a", "install", A)
    await asyncio.sleep(70)
    await pool.start("c", (B,), "a")
    await asyncio.sleep(70)
    assert pool.keys("a") == pool.keys("b") == (B, A)

    assert (await pool.change("a", "use", A)).ok
    assert (await pool.change("a", "remove", B)).ok

    assert {pool.keys(name) for name in pool.up} == {(A,)}


@story
async def test_a_rollback_by_rolling_restarts_keeps_its_configured_keys(pool):
    await pool.form("abc", (A,), files=())
    assert (await pool.rotate("a", B)).ok

    for keys in ((B, A), (A, B), (A,)):
        for name, seed in ("ab", "bc", "ca"):
            await pool.leave(name)
            assert await pool.start(name, keys, seed, files=())
            await asyncio.sleep(40)
            assert pool.keys(name) == keys

    assert pool.is_whole()


@story
async def test_an_old_disk_brings_no_removed_key_back_to_a_pool_that_has_forgotten_it(pool):
    await pool.form("ab", (A,), files=())
    await pool.start("d", (A,), "a")
    await pool.change("a", "install", B)
    await pool.leave("d")
    await pool.change("a", "remove", B)
    await pool.leave("a")
    await pool.leave("b")
    await pool.form("ab", (A,), files=())

    await pool.start("d", (A,), "a")
    await asyncio.sleep(70)

    assert pool.keys("a") == pool.keys("b") == (A,)


@story
async def test_a_misdirected_join_of_a_staging_pool_changes_no_key_of_production(pool):
    await pool.form("ab", (A,))
    await pool.start("s", (A,))
    await pool.change("s", "install", B)
    await pool.change("s", "use", B)

    await pool.join("b", "s")
    await asyncio.sleep(70)

    assert pool.keys("a") == pool.keys("b") == (A,)


@story
async def test_a_list_in_plain_text_drops_no_key(pool):
    open_pool = {"verify_incoming": False, "verify_outgoing": False}
    await pool.start("x", (C, B), **open_pool)
    await pool.change("x", "remove", B)
    await pool.start("a", (A, B), **open_pool)
    await pool.leave("a")

    assert await pool.start("a", (A,), "x", **open_pool)
    await asyncio.sleep(5)

    assert pool.keys("a") == (A, B)


@story
async def test_an_old_disk_takes_no_new_install_from_a_pool_that_has_forgotten_the_removal(pool):
    await pool.form("ad", (A, B))
    await pool.change("a", "remove", B)
    await pool.leave("a")
    await pool.leave("d")
    await pool.form("xy", (A,))
    await pool.change("x", "install", B)
    await asyncio.sleep(70)

    assert await pool.start("d", (A,), "x")
    await asyncio.sleep(70)

    assert pool.keys("x") == pool.keys("y") == (A, B)


@story
async def test_a_record_replays_a_repair_and_a_repeated_install(pool):
    await miss_a_rotation(pool)
    assert await pool.start("c", (B,), "a", record_size=1 << 20)
    await pool.change("a", "install", C)
    assert await pool.start("n", (B,), "c")
    await asyncio.sleep(5)

    replay = Replay(await pool.on("c", pool.up["c"].record()), {})
    replay.run()

    assert replay.difference is None


@story
async def test_a_newcomer_learns_that_its_spare_key_was_installed_again(pool):
    await pool.form("ad", (A, B))
    await pool.change("a", "remove", B)
    await pool.leave("d")
    await pool.change("a", "install", B)
    await asyncio.sleep(70)
    assert await pool.start("n", (A, B), "a")

    assert await pool.start("d", (A,), "n")
    await asyncio.sleep(70)

    assert pool.keys("n") == (A, B)
