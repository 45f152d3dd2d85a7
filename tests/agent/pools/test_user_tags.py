"""Tags that a script sets, over HTTP and Serf's RPC, and the file that keeps them."""

import asyncio
import errno
import json
import os
import stat
import subprocess
import sys
import threading

import pytest

from agent.config.schema import Ports
from agent.daemon.reload import take_over
from agent.pools import tags_file, user_tags
from gossip.serf.tags import encoded_size
from gossip.system import files
from simulations.peers import RpcError
from tests import ROOT
from tests.agent.daemon.test_reload import reload
from tests.agent.events.test_late_tags import RPC, fire_for_web_and_for_all, shown
from tests.agent.events.test_late_tags import set_tags as serf_tags
from tests.support.agents import WAN, eventually, running
from tests.support.prerequisites import require_namespaces

LEADER = {"server": True, "bootstrap": True, "ports": Ports(http=0, serf_lan=0, server=0)}


@pytest.fixture
def file(tmp_path):
    return tmp_path / "tags.json"


@pytest.fixture
def full_disk(monkeypatch):
    def write(_path, _data, **_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    monkeypatch.setattr(tags_file, "write_private", write)
    return monkeypatch


@pytest.fixture
def slow_disk(monkeypatch):
    """Writes set the first event, and wait for the second."""
    began, may_end = threading.Event(), threading.Event()

    def write(path, tags):
        began.set()
        assert may_end.wait(10)
        tags_file.write_tags(path, tags)

    monkeypatch.setattr(user_tags, "write_tags", write)
    return began, may_end


async def change(one, *deleted, **wanted):
    body = json.dumps({"Tags": wanted, "DeleteTags": deleted})
    return await one.put("/v1/agent/tags", body.encode())


def announced(one):
    return dict(one.agent.cluster.local_member().tags)


def stored(file):
    return json.loads(file.read_bytes())


async def warnings(one):
    return (await one.get("/v1/agent/overview")).json["Warnings"]


async def test_a_change_reaches_other_members_and_keeps_the_other_tags():
    async with running(tags={"old": "1", "kept": "2"}) as one, running("two") as two:
        await two.agent.join(one.gossip)
        expected = announced(one) | {"app": "web"}
        del expected["old"]

        answer = await change(one, "old", "never-there", app="web")

        assert answer.json == {"Tags": {"app": "web", "kept": "2"}, "Persistent": True}
        await eventually(lambda: two.agent.cluster.member("one").tags == expected)


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ({"Tags": {"a": "1", "dc": "x"}}, "tag 'dc' belongs to the agent"),
        ({"Tags": {"ghold": "9.9"}}, "tag 'ghold' belongs to the agent"),
        ({"Tags": {"a": "1"}, "DeleteTags": ["dc"]}, "it follows the setting datacenter"),
        ({"Tags": {"role": "consul"}}, "reserved for servers"),
        ({"Tags": {"": "1"}}, "name is empty"),
        ({"DeleteTags": [""]}, "name is empty"),
        ({"Tags": {"a": "1\r"}}, "U+000D"),
        ({"Tags": {"a": "x" * 420}}, "the agent's own tags take"),
        ({"Tags": {"a": "x" * 300}}, "report_checks needs room"),
        ({"Tags": {"a": 1}}, "Tags"),
        ({"Tags": {"a": "1"}, "Delete": ["old"]}, 'unknown field "Delete"'),
        ({}, "Nothing to change"),
    ],
)
async def test_a_refused_change_changes_nothing(file, body, error):
    file.write_text('{"old":"1"}')
    async with running(tags_file=str(file), report_checks=60.0) as one:
        before = announced(one)

        answer = await one.put("/v1/agent/tags", json.dumps(body).encode())

        assert answer.status == 400
        assert error in answer.text
        assert (announced(one), file.read_text()) == (before, '{"old":"1"}')


async def test_the_file_has_only_the_users_tags_and_a_restart_reads_them(file):
    async with running(tags_file=str(file), **RPC) as one:
        assert not file.exists()
        assert (await change(one, app="wéb", old="1")).json["Persistent"]
        await serf_tags(one, {"role": "db", "odd": "a\tb"})
        await change(one, "old")
        before = announced(one)
    assert stored(file) == {"app": "wéb", "odd": "a\tb", "role": "db"}

    async with running(tags_file=str(file)) as one:
        assert announced(one) == one.agent.cluster.config.tags == before


def test_the_file_of_0_9_2_opens():
    tags = tags_file.read_tags(ROOT / "tests/data/agent-0.9.2/tags.json")

    assert tags == {"app": "wéb", "note": 'a "b" = c', "role": "db"}


async def test_a_server_has_the_tags_in_both_pools(file):
    file.write_text('{"old": "1"}')
    async with running(tags_file=str(file), **WAN) as one:
        assert one.agent.wan.cluster.config.tags["old"] == "1"

        await change(one, app="web")

        for pool in one.agent.pools:
            assert pool.cluster.local_member().tags.items() >= {"old": "1", "app": "web"}.items()


async def test_a_new_leader_does_not_wipe_a_change():
    async with running(**LEADER, **RPC) as one, running("two", **LEADER, **RPC) as two:
        for server in (one, two):
            await serf_tags(server, {"app": "web"})

        await two.agent.join(one.gossip)

        await eventually(lambda: any(announced(s)["glead"].endswith(".0") for s in (one, two)))
        assert [announced(server).get("app") for server in (one, two)] == ["web", "web"]


async def test_a_change_cannot_take_the_room_of_the_leadership_tag():
    async with running(**LEADER, **RPC) as one:
        room = 512 - encoded_size(announced(one))
        with pytest.raises(RpcError, match="exceed the limit of 512"):
            await serf_tags(one, {"a": "x" * (room - 5)})


async def test_only_a_reload_that_changes_the_tags_ends_a_change(caplog):
    async with running(tags={"app": "db"}, **RPC) as one:
        await serf_tags(one, {"app": "web", "new": "1"})

        await take_over(one.agent, one.agent.config.replace(expect_back=60.0))
        assert announced(one).items() >= {"app": "web", "new": "1", "gback": "60"}.items()

        await take_over(one.agent, one.agent.config.replace(tags={"app": "cache"}))
        assert (announced(one)["app"], "new" in announced(one)) == ("cache", False)
        assert "replace those set earlier names=app,new" in caplog.text


async def test_a_reload_that_brings_tags_ends_the_use_of_the_file(file):
    async with running(tags_file=str(file)) as one:
        await change(one, app="web")
        with_file = one.agent.config

        assert await take_over(one.agent, with_file.replace(tags={"a": "1"}, tags_file="")) == []

        assert (await change(one, b="2")).json == {
            "Tags": {"a": "1", "b": "2"},
            "Persistent": True,
        }
        assert stored(file) == {"app": "web"}
        assert await take_over(one.agent, with_file) == ["tags_file"]


async def test_callers_at_once_lose_no_change(file):
    wanted = {f"k{number}": "v" for number in range(10)}
    async with running(tags_file=str(file)) as one:
        await asyncio.gather(*(change(one, **{name: "v"}) for name in wanted))

        assert stored(file) == wanted
        assert announced(one).items() >= wanted.items()


async def test_a_change_that_is_refused_after_its_write_is_undone(file, slow_disk):
    began, may_end = slow_disk
    file.write_text('{"old": "1"}')
    async with running(tags_file=str(file)) as one:
        changing = asyncio.ensure_future(change(one, app="web"))
        await eventually(began.is_set)
        await one.agent.leave()
        may_end.set()

        assert (await changing).text == "the agent is leaving"
        assert stored(file) == {"old": "1"}


async def test_a_reload_during_the_write_is_not_undone(file, slow_disk):
    began, may_end = slow_disk
    async with running(tags_file=str(file)) as one:
        changing = asyncio.ensure_future(change(one, app="web"))
        await eventually(began.is_set)
        await take_over(one.agent, one.agent.config.replace(tags={"a": "1"}, tags_file=""))
        may_end.set()

        assert (await changing).json == {"Tags": {"a": "1", "app": "web"}, "Persistent": True}


async def test_on_a_full_disk_the_route_refuses_and_serf_succeeds(file, full_disk, caplog):
    async with running(tags_file=str(file), **RPC) as one:
        answer = await change(one, app="web")
        assert answer.status == 500
        assert answer.text == f"tags_file {file} cannot be written: No space left on device"
        assert "app" not in announced(one)

        await serf_tags(one, {"rack": "7"})
        assert announced(one)["rack"] == "7"
        assert "a restart will lose this change" in caplog.text

        full_disk.undo()
        await change(one, app="web")
        assert stored(file) == {"app": "web", "rack": "7"}


def test_a_folder_that_cannot_be_synced_does_not_refuse_a_finished_write(file, monkeypatch):
    def refuse(_path):
        raise OSError(errno.EINVAL, "Invalid argument")

    monkeypatch.setattr(files, "sync_folder", refuse)
    tags_file.write_tags(file, {"a": "1"})
    assert stored(file) == {"a": "1"}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
def test_a_file_from_another_editor_has_the_same_tags(file, encoding):
    file.write_bytes('{\r\n  "site": "Zürich"\r\n}\r\n'.encode(encoding))
    assert tags_file.read_tags(file) == {"site": "Zürich"}


@pytest.mark.parametrize("content", [b"", b"\r\n", b"\xef\xbb\xbf", b"null", b"{}"])
def test_an_empty_file_has_no_tags(file, content):
    file.write_bytes(content)
    assert tags_file.read_tags(file) == {}


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"app=web", "not JSON"),
        (b'["app"]', "not a JSON object"),
        (b'{"rack": 7}', "the value of 'rack' is not a string"),
        (b'{"rack": null}', "the value of 'rack' is not a string"),
        (b'{"a": "1", "a": "2"}', "the tag 'a' appears twice"),
        (b'{"site": "Z\xfcrich"}', "not UTF-8 in line 1"),
        (b'{"a": "\\ud800"}', "half of a surrogate pair"),
        pytest.param(b'{"a": "%s"}' % (b"x" * 420), "exceed the limit of 512", id="large"),
    ],
)
async def test_an_unusable_file_is_named_and_never_overwritten(file, content, cause, caplog):
    file.write_bytes(content)
    async with running(tags_file=str(file), **RPC) as one:
        assert cause in caplog.text
        (warning,) = await warnings(one)
        assert cause in warning

        answer = await change(one, app="web")
        await serf_tags(one, {"zone": "b"})

        assert (answer.status, file.read_bytes()) == (500, content)
        assert cause in answer.text

        file.unlink()
        await change(one, app="web")
        assert stored(file) == {"app": "web", "zone": "b"}
        assert await warnings(one) == []


@pytest.mark.parametrize("make", [os.mkfifo, os.mkdir, lambda path: path.symlink_to(path)])
async def test_the_agent_starts_if_the_path_is_no_file(file, make, caplog):
    make(file)
    async with running(tags_file=str(file)) as one:
        assert "starting without the stored tags" in caplog.text
        assert (await change(one, app="web")).status == 500


async def test_a_protected_tag_in_the_file_is_ignored_with_a_warning(file, caplog):
    file.write_text('{"dc": "east", "app": "web"}')
    async with running(tags_file=str(file)) as one:
        assert announced(one).items() >= {"dc": "dc1", "app": "web"}.items()
        assert "tag 'dc' belongs to the agent" in caplog.text

        await change(one, rack="7")

    assert stored(file) == {"app": "web", "rack": "7"}
    assert "dropping a tag from tags_file" in caplog.text


async def test_a_deleted_file_gets_all_tags_back_at_the_next_change(file):
    async with running(tags_file=str(file)) as one:
        await change(one, app="web")
        file.unlink()

        answer = await change(one, rack="7")

    assert stored(file) == answer.json["Tags"] == {"app": "web", "rack": "7"}


async def test_a_change_keeps_an_edit_that_waits_for_the_next_start(file):
    file.write_text('{"app": "db", "old": "1"}')
    async with running(tags_file=str(file)) as one:
        file.write_text('{"app": "web", "new": "1"}')

        await change(one, rack="7")

        assert announced(one)["app"] == "db"
    assert stored(file) == {"app": "web", "new": "1", "rack": "7"}


async def test_an_agent_without_the_rpc_does_not_wait_for_tags_that_were_set_before(tmp_path):
    async with running(data_dir=str(tmp_path)) as one:
        await change(one, app="web")
        await change(one, "app")

    async with running(data_dir=str(tmp_path)) as one:
        await fire_for_web_and_for_all(one)
        assert await shown(one) == [["YWxs"]] * 2


async def test_an_agent_with_the_rpc_waits_for_the_route_too():
    async with running(**RPC) as one:
        await fire_for_web_and_for_all(one)
        await change(one, app="web")
        assert await shown(one) == [["d2Vi", "YWxs"]] * 2


@pytest.mark.parametrize("configured", ["", "db"])
async def test_a_deleted_role_is_node_also_after_a_reload_and_a_restart(file, configured):
    file.write_text('{"role": "web", "name": "shop"}')
    async with running(tags_file=str(file), role=configured, **RPC) as one:
        assert (await change(one, "role", "name")).status == 200
        assert (announced(one)["role"], "name" in announced(one)) == ("node", False)

        assert await reload(one, expect_back=60.0) == []
        assert announced(one)["role"] == "node"

    async with running(tags_file=str(file), role=configured) as one:
        assert announced(one)["role"] == "node"


async def test_a_role_that_is_deleted_and_set_in_one_change_is_set():
    async with running(role="db") as one:
        await change(one, "role", role="web")
        assert announced(one)["role"] == "web"


async def test_a_server_cannot_delete_its_role():
    async with running(**LEADER) as one:
        assert (await change(one, "role")).status == 400


async def test_a_reload_names_an_edit_of_the_file_and_does_not_apply_it(file):
    file.write_text('{"stage": "live", "dc": "ignored"}')
    async with running(tags_file=str(file)) as one:
        assert await reload(one) == []
        await change(one, rack="7")
        assert await reload(one) == []

        file.write_text('{"stage": "drained", "rack": "7"}')
        await change(one, rack="8")

        assert await reload(one) == ["tags_file"]
        assert await reload(one, tags_file=f"{file}.other") == ["tags_file"]
        assert announced(one)["stage"] == "live"

        await change(one, stage="drained")
        assert await reload(one) == []


async def test_a_reloads_warning_about_broken_json_keeps_its_remedy(file):
    async with running(tags_file=str(file)) as one:
        file.write_text("{")
        await reload(one)

        answer = await one.put("/v1/agent/reload")

    assert answer.headers["x-reload-warning"].endswith("and run `gossip reload`.")


async def test_a_reload_and_the_overview_warn_of_an_edit_that_spoils_the_file(file):
    file.write_text('{"app": "web"}')
    async with running(tags_file=str(file)) as one:
        file.write_text('{"app": "web", "weight": 10}')

        assert await reload(one) == []
        answer = await one.put("/v1/agent/reload")

        assert "'weight' is not a string" in answer.headers["x-reload-warning"]
        (warning,) = await warnings(one)
        assert warning.startswith(f"The next start will lack the stored tags: tags_file {file} is")

        file.write_text('{"app": "web"}')
        assert (await reload(one), await warnings(one)) == ([], [])


@pytest.mark.parametrize(
    ("changes", "restart"), [({}, ["tags_file"]), ({"tags": {"a": "1"}, "tags_file": ""}, [])]
)
async def test_the_warning_of_the_start_ends_once_the_file_is_usable_or_unused(
    file, changes, restart
):
    file.write_text('{"app": "web", "weight": 10}')
    async with running(tags_file=str(file)) as one:
        await reload(one)
        (warning,) = await warnings(one)
        assert warning.startswith("This agent started without its stored tags: tags_file")

        file.write_text('{"app": "web", "weight": "10"}')

        assert (await reload(one, **changes), await warnings(one)) == (restart, [])


@pytest.mark.parametrize("mode", [0o644, 0o660, 0o600])
def test_the_file_keeps_its_mode_and_a_new_one_is_private(file, mode):
    tags_file.write_tags(file, {"a": "1"})
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    file.chmod(mode)

    tags_file.write_tags(file, {"a": "2"})

    assert stat.S_IMODE(file.stat().st_mode) == mode


@pytest.mark.system
@pytest.mark.parametrize("folder", ["rw", "ro"])
@pytest.mark.parametrize(
    "source", ["-t tmpfs none", "--bind 'e tc'"], ids=["other disk", "same disk"]
)
def test_a_file_that_is_mounted_alone_grows_and_shrinks(file, folder, source):
    require_namespaces("unshare", "--mount", "mount", "-t", "tmpfs", "none", str(file.parent))
    file.write_text('{"a": "1"}')
    (file.parent / "e tc").mkdir()
    script = f"""
        mount {source} 'e tc'; touch 'e tc/tags'; mount -o remount,bind,{folder} 'e tc'
        mount --bind tags.json 'e tc/tags'
        "$@"
    """
    program = """if True:
        from pathlib import Path
        from agent.pools.tags_file import read_tags, write_tags
        for tags in ({"a": "1", "b": "x" * 100}, {"c": "2"}):
            write_tags(Path("e tc/tags"), tags)
            assert read_tags(Path("e tc/tags")) == tags
    """
    inside = ["unshare", "--map-root-user", "--mount", "sh", "-ec", script, "sh"]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}

    subprocess.run(
        [*inside, sys.executable, "-c", program], cwd=file.parent, env=environment, check=True
    )

    assert file.read_text() == '{\n  "c": "2"\n}\n'
