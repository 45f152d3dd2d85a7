"""A copy of a busy agent runs none of the original's waiting events. Whole agents, in virtual time."""

import asyncio
import shutil

import pytest

from tests.agent.watches.test_inheritance import site  # noqa: F401 - a fixture

# ruff: noqa: F811 - the tests name the imported fixture

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

HANDLERS = ["user:a=copy"]


async def copy_busy_agent(site, *, has_seed=True):
    """Copy the disk of "n" to "clone" while a2 waits. Return the seeds of the pool."""
    if has_seed:
        await site.start("seed")
    site.stuck["original"] = "a1"
    await site.start("n", ["seed"] * has_seed, event_handlers=["user:a=original"])
    await asyncio.sleep(5)
    await site.fire("a1", "a2")
    await asyncio.sleep(2)
    shutil.copytree(site.folder / "n", site.folder / "clone")
    return ["seed" if has_seed else "n"]


@pytest.mark.parametrize(
    ("name", "has_seed", "knows_seed"),
    [("n", True, True), ("n", True, False), ("n", False, True), ("other", True, True)],
    ids=["same name", "only former peers", "the original is alone", "another name"],
)
async def test_a_refused_clone_runs_nothing(site, caplog, name, has_seed, knows_seed):
    seeds = await copy_busy_agent(site, has_seed=has_seed)
    await site.start("clone", seeds * knows_seed, node=name, event_handlers=HANDLERS)
    await asyncio.sleep(300)

    assert site.ran["copy"] == []
    assert caplog.text.count("handlers hold their waiting events") == 1
    assert 'cause="the pool has not admitted this agent' in caplog.text


async def test_a_reload_does_not_end_the_hold(site):
    seeds = await copy_busy_agent(site)
    await site.start("clone", seeds, node="n", event_handlers=HANDLERS)
    await asyncio.sleep(20)
    await site.reload("clone", seeds, event_handlers=["user:a,user:b=heir"])
    await asyncio.sleep(20)

    assert site.ran["heir"] == []


@pytest.mark.parametrize("name", ["n", "other"])
@pytest.mark.parametrize("ended", [["n"], ["n", "seed"]], ids=["original", "pool"])
async def test_the_hold_ends_when_the_original_is_gone(site, name, ended):
    seeds = await copy_busy_agent(site)
    await site.start("clone", seeds, node=name, event_handlers=HANDLERS)
    await asyncio.sleep(20)
    for one in ended:
        await site.kill(one)
    await asyncio.sleep(150)

    assert site.ran["copy"] == ["-1", "a2"]


async def test_a_copy_with_its_own_name_and_id_joins_and_runs_only_later_events(site):
    seeds = await copy_busy_agent(site)
    (site.folder / "clone/node-id").unlink()
    await site.start("clone", seeds, event_handlers=HANDLERS)
    await asyncio.sleep(5)
    await site.fire("a3")
    await asyncio.sleep(2)

    assert site.ran["copy"] == ["a3"]


@pytest.mark.parametrize(("machine", "seconds"), [("n", 1), ("clone", 12)], ids=["same", "moved"])
async def test_a_restarted_agent_runs_its_waiting_events_once_it_has_joined(site, machine, seconds):
    seeds = await copy_busy_agent(site)
    await site.kill("n")
    await site.start(machine, seeds, node="n", event_handlers=HANDLERS)
    await asyncio.sleep(seconds)

    assert site.ran["copy"] == ["-1", "a2"]


async def test_without_an_answer_only_a_handler_with_waiting_events_is_held_and_not_for_long(site):
    seeds = await copy_busy_agent(site)
    await site.kill("n")
    await site.kill("seed")
    await site.start("n", seeds, event_handlers=[*HANDLERS, "member-join=free"])
    await asyncio.sleep(5)
    assert (site.ran["copy"], site.ran["free"]) == ([], ["n"])
    await asyncio.sleep(15)

    assert site.ran["copy"] == ["-1", "a2"]
