"""Without ``tags_file``, the data directory keeps the changes of ``gossip tags`` across a restart."""

import asyncio
import errno
import os
import shutil

import pytest

from gossip.system import record_file
from gossip.system.records import checked_line
from tests import ROOT
from tests.agent.daemon.test_reload import reload
from tests.agent.events.test_late_tags import RPC
from tests.agent.events.test_late_tags import set_tags as serf_tags
from tests.agent.pools.test_user_tags import announced, change, warnings
from tests.agent.released.machines import new_machines
from tests.support.agents import WAN, eventually, running
from tests.support.machines import slow_disks

pytestmark = pytest.mark.slow

NODE_ID = "7b0e5c52-1d0a-4f6b-9c33-2f4d8e1a6b90"
DB = {"app": "db"}
HANDLER = {"event_handlers": ("latest:deploy=true",)}


@pytest.fixture
def file(tmp_path):
    return tmp_path / "tag-changes"


@pytest.fixture
def start(tmp_path):
    """Run an agent on the test's data directory."""
    return lambda name="one", **settings: running(name, data_dir=str(tmp_path), **settings)


@pytest.fixture
def restarted(start):
    """Start an agent, and return the user's tags, which its first packet must have."""

    async def tags_of_a_start(name="one", **settings):
        async with start(name, **settings) as one:
            tags = one.agent.user_tags.tags
            absent = settings.get("tags", {}).keys() - tags.keys()
            for pool in one.agent.pools:
                assert pool.cluster.config.tags.items() >= tags.items()
                assert absent.isdisjoint(pool.cluster.config.tags)
            assert announced(one) == one.agent.cluster.config.tags or one.agent.wan
            return tags

    return tags_of_a_start


@pytest.fixture
def store(start):
    """Start an agent, make one change, and stop it."""

    async def store_change(wanted, *deleted, **settings):
        async with start(**settings) as one:
            assert (await change(one, *deleted, **wanted)).json["Persistent"]

    return store_change


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


def break_disk(monkeypatch, code):
    def write(_path, _data):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(record_file, "write_private", write)


# What a restart keeps


@pytest.mark.parametrize("kind", [{}, WAN], ids=["client", "server"])
async def test_set_and_deleted_tags_survive_restarts(store, restarted, kind):
    configured = {"app": "db", "canary": "yes", "rack": "7"}
    await store({"app": "wéb", "empty": "", "old": "1"}, "canary", tags=configured, **kind)
    await store({}, "old", tags=configured, **kind)

    assert await restarted(tags=configured, **kind) == {"app": "wéb", "empty": "", "rack": "7"}


async def test_an_agent_whose_tags_never_change_writes_no_file(start, file):
    async with start(tags=DB) as one:
        await reload(one, tags={"app": "web"})

    assert not file.exists()


async def test_callers_at_once_lose_no_change(start, restarted):
    wanted = {f"k{number}": "v" for number in range(10)}
    async with start() as one:
        answers = await asyncio.gather(*(change(one, **{name: "v"}) for name in wanted))

    assert all(answer.json["Persistent"] for answer in answers)
    assert await restarted() == wanted


@pytest.mark.parametrize(("configured", "deleted"), [("", {}), ("db", {"role": "node"})])
async def test_a_clients_role_survives_and_so_does_its_deletion(
    store, restarted, configured, deleted
):
    await store({"role": "web"}, role=configured)
    assert await restarted(role=configured) == {"role": "web"}

    await store({}, "role", role=configured)
    assert await restarted(role=configured) == deleted


async def test_serf_tags_ends_with_a_restart_also_beside_stored_changes(start, restarted):
    async with start(tags={"rack": "7"}, **RPC) as one:
        await change(one, app="web")
        await serf_tags(one, {"app": "db", "rack": "8", "ready": "yes"})
        await change(one, zone="b")

    assert await restarted(tags={"rack": "7"}, **RPC) == {"app": "web", "rack": "7", "zone": "b"}


async def test_a_tag_that_serf_tags_has_deleted_does_not_return(start, restarted):
    async with start(**RPC) as one:
        await change(one, canary="yes")
        await one.agent.user_tags.change({}, ["canary"], from_serf=True)

    assert await restarted() == {}


async def test_a_value_of_serf_tags_is_stored_once_the_route_sets_it_too(start, restarted):
    async with start(**RPC) as one:
        await serf_tags(one, {"app": "web"})
        await change(one, app="web")

    assert await restarted() == {"app": "web"}


async def test_a_file_of_format_1_opens(file, restarted):
    shutil.copy(ROOT / "tests/data/tag-changes-1", file)

    tags = await restarted(tags={"app": "db", "canary": "yes", "rack": "7"}, role="db")

    assert tags == {"app": "wéb", "empty": "", "rack": "7", "role": "web"}


@pytest.mark.parametrize("retain", ["", "-retain"])
def test_a_member_that_is_killed_after_the_answer_gets_the_event_for_its_tag(machines, retain):
    machines.start("a")
    machines.start("b", join="a", **HANDLER)
    assert machines.gossip("b", "tags -set app=web") == "Tags are now: app=web\n"
    machines.fleet.disks.freeze("b")
    machines.wait(2)
    machines.kill("b")
    machines.put("a", "/v1/event/fire/deploy?where=app=web" + retain.replace("-", "&"), 2)

    machines.start("b", join="a", **HANDLER)

    machines.until(lambda: machines.ran["b"])
    machines.gossip("a", "receipts -where=app=web -expect=2 deploy")


# The configuration wins


async def test_an_edited_tag_wins_at_a_start_for_good(store, restarted, caplog):
    await store({"app": "canary", "zone": "b"}, tags={"app": "web"})

    assert await restarted(tags=DB) == DB
    assert "the configured tags replace those set earlier names=app,zone" in caplog.text
    assert await restarted(tags={"app": "web"}) == {"app": "web"}


async def test_the_order_of_the_configured_tags_is_no_edit(store, restarted):
    await store({"c": "3"}, tags={"a": "1", "b": "2"})

    assert "c" in await restarted(tags={"b": "2", "a": "1"})


async def test_an_edited_role_wins_for_good_and_leaves_the_other_changes(store, restarted, caplog):
    await store({"role": "web", "app": "shop"}, role="db")

    assert await restarted(role="cache") == {"app": "shop"}
    assert "replace those set earlier names=role" in caplog.text
    assert await restarted(role="db") == {"app": "shop"}


async def test_a_client_that_becomes_a_server_loses_its_role(store, restarted, caplog):
    await store({"role": "web", "app": "shop"})

    assert await restarted(**WAN) == {"app": "shop"}
    assert "tag 'role' belongs to the agent" in caplog.text


async def test_a_reload_that_changes_the_tags_drops_the_changes_for_good(start, restarted, file):
    async with start(tags=DB) as one:
        await change(one, zone="b")

        await reload(one, tags={"app": "cache"})

        assert b"zone" not in file.read_bytes()
        await reload(one, tags=DB)
    assert await restarted(tags=DB) == DB


async def test_a_change_after_such_a_reload_survives_another_reload_and_a_restart(start, restarted):
    async with start() as one:
        await change(one, zone="b")
        await reload(one, tags=DB)
        await change(one, rack="7")
        await reload(one, expect_back=60.0)

    assert await restarted(tags=DB) == {"app": "db", "rack": "7"}


async def test_a_tags_file_replaces_the_changes_for_good(store, restarted, tmp_path, caplog):
    tags_file = str(tmp_path / "tags.json")
    await store({"app": "web"})

    await store({"rack": "7"}, tags_file=tags_file)

    assert "replace those set earlier names=app" in caplog.text
    assert await restarted() == {}
    await store({"zone": "b"})
    assert await restarted(tags_file=tags_file) == {"rack": "7"}


# Copies and moves


async def test_a_clone_starts_without_the_changes(store, restarted, file):
    await store({"app": "web"}, tags=DB)
    original = file.read_bytes()

    assert await restarted("clone", tags=DB) == DB
    assert await restarted("clone", tags=DB) == DB
    assert file.with_name("tag-changes.aside-1").read_bytes() == original


async def test_a_clone_that_cannot_set_the_file_aside_does_not_use_it(
    store, start, file, monkeypatch
):
    def refuse(_path):
        raise OSError(errno.EROFS, os.strerror(errno.EROFS))

    await store({"app": "web"})
    original = file.read_bytes()
    monkeypatch.setattr("gossip.datadir.directory._rename", refuse)

    async with start("clone") as clone:
        assert (await change(clone, a="1")).json == {"Tags": {"a": "1"}, "Persistent": False}

    assert file.read_bytes() == original


@pytest.mark.parametrize(
    ("name", "settings"),
    [
        ("renamed", {"node_id": NODE_ID}),
        ("one", {"node_id": NODE_ID, "datacenter": "west"}),
        ("one", {}),
    ],
    ids=["renamed", "moved", "new node ID"],
)
async def test_the_same_machine_keeps_the_changes(store, restarted, name, settings):
    await store({"app": "web"}, node_id=NODE_ID)

    assert await restarted(name, **settings) == {"app": "web"}


# Trouble


@pytest.mark.parametrize("settings", [{"dev": True}, {"data_dir": "", "data_dir_optional": True}])
async def test_without_a_data_directory_the_answer_says_so(tmp_path, file, settings):
    async with running(**{"data_dir": str(tmp_path)} | settings) as one:
        assert (await change(one, app="web")).json == {"Tags": {"app": "web"}, "Persistent": False}
        assert await warnings(one) == []

    assert not file.exists()
    advised = settings | {"tags_file": str(tmp_path / "tags.json")}
    async with running(**advised) as one:
        assert (await change(one, app="web")).json["Persistent"]
    async with running(**advised) as one:
        assert announced(one)["app"] == "web"


@pytest.mark.parametrize(
    "damage",
    [lambda data: data[:-5], lambda data: data.replace(b"web", b"wab"), lambda _: b""],
    ids=["cut", "altered", "empty"],
)
async def test_a_damaged_file_is_kept_and_named_until_it_is_deleted(
    store, start, restarted, file, *, damage, caplog
):
    await store({"app": "web"})
    file.write_bytes(damaged := damage(file.read_bytes()))
    copy = file.with_name("tag-changes.damaged")

    assert await restarted() == {}
    assert f"damaged records are lost file={file}" in caplog.text

    async with start() as one:
        (warning,) = await warnings(one)
        assert "tag-changes.damaged. Repeat them, and delete that copy" in warning
        assert (await change(one, app="web")).json["Persistent"]
        assert (copy.read_bytes(), await warnings(one)) == (damaged, [warning])
        copy.unlink()
        assert await warnings(one) == []
    assert await restarted() == {"app": "web"}


async def test_an_unreadable_file_is_named_and_applies_after_its_repair(
    store, start, restarted, file, *, forbid, caplog
):
    await store({"app": "web"})
    forbid(file)

    async with start() as one:
        assert f"let this user read it, and restart file={file}" in caplog.text
        (warning,) = await warnings(one)
        assert "Permission denied. Let the agent's user read it, and restart" in warning
        file.chmod(0o600)
        assert (await change(one, a="1")).json == {"Tags": {"a": "1"}, "Persistent": False}

    assert await restarted() == {"app": "web"}


async def test_the_file_of_a_later_release_is_named_and_left_alone(start, store, file):
    file.write_bytes(later := checked_line({"version": 2}))

    async with start() as one:
        (warning,) = await warnings(one)
        assert "a later release wrote it. Delete it, restart the agent" in warning
        assert not (await change(one, app="web")).json["Persistent"]

    assert file.read_bytes() == later
    file.unlink()
    await store({"app": "web"})


@pytest.mark.virtual_time
@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EROFS])
async def test_a_change_that_cannot_be_written_applies_and_is_stored_later(
    start, file, monkeypatch, code
):
    async with start() as one:
        with monkeypatch.context() as disk:
            break_disk(disk, code)

            answer = await change(one, app="web")

            assert answer.json == {"Tags": {"app": "web"}, "Persistent": False}
            assert announced(one)["app"] == "web"
            (warning,) = await warnings(one)
            assert f"{file} cannot be written: {os.strerror(code)}" in warning

        await eventually(file.exists)
        await eventually(lambda: not one.agent.user_tags.warnings())
        assert b"web" in file.read_bytes()


async def test_a_reload_warns_if_it_cannot_drop_the_stored_changes(start, restarted, monkeypatch):
    async with start() as one:
        await change(one, app="web")
        heard = []
        one.agent.on_reload_warnings.append(heard.extend)
        with monkeypatch.context() as disk:
            break_disk(disk, errno.EROFS)
            await reload(one, tags=DB)

        assert "cannot be written: Read-only file system" in heard[0]
        assert (await change(one, rack="7")).json["Persistent"]

    assert await restarted() == {}


@pytest.mark.virtual_time
@pytest.mark.parametrize(("seconds", "is_stored"), [(2, True), (8, False)])
async def test_the_answer_waits_for_a_slow_disk_but_not_for_ever(start, file, seconds, is_stored):
    async with start() as one:
        with slow_disks(seconds):
            answer = await change(one, app="web")

        assert (answer.json["Persistent"], file.exists()) == (is_stored, is_stored)


async def test_tags_that_no_longer_fit_are_named_and_kept_until_one_is_deleted(
    store, start, restarted, caplog
):
    await store({"app": "web", "note": "x" * 330})

    async with start(**WAN) as one:
        assert "app" not in announced(one)
        assert "starting without the stored tags" in caplog.text
        (warning,) = await warnings(one)
        assert "(app, note)" in warning
        assert "Delete some with `gossip tags -delete`, and restart the agent" in warning

        assert not (await change(one, rack="7")).json["Persistent"]
        assert (await change(one, "note")).json["Persistent"]
        (warning,) = await warnings(one)
        assert warning.endswith("Restart the agent.")

    assert await restarted(**WAN) == {"app": "web", "rack": "7"}


async def test_tags_that_just_fit_still_do_at_the_next_start(store, restarted):
    await store({"a": "x" * 375})

    assert await restarted() == {"a": "x" * 375}
