"""A handler that replaces others gets their waiting events. Whole agents, in virtual time."""

import asyncio
import base64
import json
import re
import shutil
from collections import defaultdict
from pathlib import Path
from unittest.mock import patch

import pytest

from agent.model.watches import event_handler_plans
from agent.watches.identity import fingerprints_of
from agent.watches.orphans import Orphans
from gossip.handlers.cursors import ProgressFiles
from gossip.handlers.outcomes import HANDLED
from gossip.handlers.runner import NotStartedError
from gossip.serf.event_log.latest import key_of
from tests.agent.watches.test_starts import Site

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


class Handlers(Site):
    """Each command is only a name. A payload's first letter is the name of its event.

    Attributes:
        ran: the payloads that each command got, and ``-N`` for N missed events.
        stuck: a command does not end its run of this payload, while that is listed.
        missing: the commands that cannot start.
    """

    def __init__(self, folder):
        super().__init__(folder)
        self.ran, self.stuck, self.missing = defaultdict(list), {}, set()

    async def run_watch(self, handler, news, **_):
        events = json.loads(news.data)
        payloads = [base64.b64decode(one["Payload"]).decode() for one in events]
        return await self._run(handler.args[-1], payloads, news.missed)

    async def run_handler(self, _subject, args, _tail, stdin, env, **_):
        payload = stdin.decode().split()[0]
        return await self._run(args[-1], [payload], int(env.get("GOSSIP_EVENTS_MISSED", 0)))

    async def _run(self, command, payloads, missed):
        if command in self.missing:
            raise NotStartedError("no such program")
        self.ran[command] += [f"-{missed}"] * bool(missed) + payloads
        while self.stuck.get(command) in payloads:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.1)
        return HANDLED

    async def ask(self, method, target, body=b"", at="n"):
        return await self.on(at, self.agents[at].request(method, target, body))

    async def fire(self, *payloads, query="", at="n"):
        for payload in payloads:
            target = f"/v1/event/fire/{payload[0]}{query}"
            answer = await self.ask("PUT", target, payload.encode(), at)
            assert answer.status == 200, answer.body
        await asyncio.sleep(0.2)

    async def begin(self, *handlers):
        await self.start("n", **settings_of(handlers))

    async def edit(self, how, *handlers):
        """Replace the handlers. The runs that they have begun are interrupted."""
        if how == "reload":
            await self.reload("n", **settings_of(handlers))
        else:
            await self.kill("n")
            await self.begin(*handlers)
        await asyncio.sleep(10)


def settings_of(handlers):
    return {
        "event_handlers": [one for one in handlers if isinstance(one, str)],
        "watches": [one for one in handlers if isinstance(one, dict)],
    }


def watch(command, name=""):
    return {"type": "event", "name": name, "args": [command]}


@pytest.fixture
async def site(tmp_path):
    site = Handlers(tmp_path)
    with (
        patch("agent.watches.watcher.run_handler", site.run_watch),
        patch("agent.watches.pool_events.run_logged", site.run_handler),
    ):
        yield site
        site.stuck.clear()
        for name in site.agents:
            await site.kill(name)


@pytest.fixture(params=["reload", "restart"])
def how(request):
    return request.param


def inheritances(caplog):
    return re.findall(r'inherits waiting events count=(\d+) watch="(.*)" from="(.*)"', caplog.text)


@pytest.mark.parametrize("new", ["user:a,user:b=new", watch("new", "a")], ids=["handler", "watch"])
async def test_a_handler_that_is_not_recognized_inherits(site, caplog, how, new):
    site.stuck["old"] = "a1"
    await site.begin("user:a=old")
    await site.fire("a0", "a1", "b1", "a2", "b2", "a3")
    await site.edit(how, new)
    await site.fire("a4")

    assert site.ran["old"] == ["a0", "a1"]
    assert sorted(site.ran["new"]) == ["-1", "a2", "a3", "a4"]
    [(count, heir, removed)] = inheritances(caplog)
    assert (count, heir.endswith("to new")) == ("2", True)
    assert removed in {"event handler for user:a to old", "the removed handler for a"}


async def test_a_watch_waits_for_the_last_run_of_the_handler_that_it_replaces(site, caplog):
    site.stuck["old"] = "a1"
    await site.begin("user:a=old")
    await site.fire("a1", "a2")
    await site.reload("n", watches=[watch("new", "a")])
    await asyncio.sleep(2)
    assert site.ran["new"] == []
    site.stuck.clear()
    await asyncio.sleep(1)

    assert site.ran == {"old": ["a1"], "new": ["a2"]}
    assert "missed" not in caplog.text


async def test_a_handler_that_is_added_beside_another_gets_only_later_events(site, how):
    site.missing.add("old")
    await site.begin("user:a=old")
    await site.fire("a1")
    await site.edit(how, "user:a=old", "user:a,user:b=new")
    await site.fire("a2")

    assert site.ran["new"] == ["a2"]


async def test_an_event_that_only_one_removed_handler_has_begun_is_missed(site, how):
    site.stuck["fast"] = "a2"
    site.missing.add("slow")
    await site.begin("user:a=fast", "user:a=slow")
    await site.fire("a1", "a2", "a3")
    await site.edit(how, "user:a=new")
    await site.fire("a4")

    assert [one for one in site.ran["new"] if one[0] == "a"] == ["a3", "a4"]
    assert sum(int(one) for one in site.ran["new"] if one[0] == "-") == -2


@pytest.mark.parametrize("then", ["nothing", "restart", "replacement"])
async def test_merged_handlers_keep_their_own_positions(site, how, then):
    site.missing |= {"x", "merged"}
    await site.begin("user:a=x", "user:b=y")
    await site.fire("a1", "b1", "c1", "a2", "b2")
    await site.edit(how, "user=merged")
    heir = "last" if then == "replacement" else "merged"
    if then == "restart":
        await site.edit("restart", "user=merged")
    elif then == "replacement":
        await site.edit(how, watch("last"))
    site.missing.clear()
    await asyncio.sleep(20)

    assert site.ran[heir] == ["a1", "a2"]


async def test_the_receipt_of_an_inherited_event_is_that_of_the_heir(site, how):
    query = "?id=11111111-1111-4111-8111-111111111111"
    site.missing.add("typo")
    await site.begin("user:a=typo")
    await site.fire("a1", query=query)
    await site.edit(how, "user:a,user:b=new")

    for _ in range(2):
        fired = await site.ask("PUT", f"/v1/event/fire/a{query}&receipts=handled", b"a1")
        report = await site.ask("GET", "/v1/event/receipts/a")
        assert json.loads(fired.body)["Receipts"]["Members"]["n"]["State"] == "handled"
        assert json.loads(report.body)["Members"]["n"]["State"] == "handled"
        await site.edit("restart", "user:a,user:b=new")
    assert site.ran["new"] == ["a1"]


async def test_an_attempt_that_has_not_reached_its_url_is_left_to_the_heir(site):
    async def call(_dialer, _handler, news, begin):
        await asyncio.sleep(2 * bool(json.loads(news.data)))
        await begin()
        site.ran["hook"] += json.loads(news.data)
        return HANDLED

    hook = {"type": "event", "handler_type": "http", "http_handler_config": {"path": "http://a/"}}
    with patch("agent.watches.watcher.call_handler", call):
        await site.begin(hook)
        await site.fire("a1")
        await site.edit("reload", "user:a=new")

    assert site.ran == {"hook": [], "new": ["a1"]}


async def test_events_that_wait_to_be_coalesced_are_inherited(site, how):
    await site.begin("user=old")
    await site.fire("a1", query="?serf&coalesce")
    await site.fire("b1")
    await site.edit(how, "user:a,user:b=new")

    assert site.ran["old"] == ["b1"]
    assert site.ran["new"] == ["a1"]


async def test_member_events_are_inherited_at_a_reload(site, caplog):
    site.stuck["old"] = "n"
    await site.begin("member-join=old")
    await asyncio.sleep(3)
    await site.start("other", ["n"])
    await asyncio.sleep(5)
    await site.edit("reload", "member-join,member-leave=new")

    assert site.ran == {"old": ["n"], "new": ["other"]}
    assert [found[0] for found in inheritances(caplog)] == ["1"]
    assert "dropped" not in caplog.text


async def test_an_heir_waits_for_the_program_that_outlived_the_killed_agent(site):
    site.stuck["old"] = "a1"
    await site.begin("user:a=old")
    await site.fire("a1", "a2")
    with patch.object(Orphans, "of", autospec=True, return_value=[]) as of:
        await site.edit("restart", watch("new", "a"))

    assert of.call_args.args[-1] == [fingerprints_of(*event_handler_plans("user:a=old"))]


async def test_nothing_is_inherited_from_a_damaged_file(site):
    site.missing.add("old")
    await site.begin("user:a=old")
    await site.fire("a1")
    await site.kill("n")
    (file,) = (site.folder / "n/events/cursors").iterdir()
    file.write_text("")
    await site.begin("user:a,user:b=new")
    await site.fire("a2")

    assert site.ran["new"] == ["a2"]


async def test_the_sample_of_a_file_with_floors_opens(tmp_path):
    shutil.copytree(Path(__file__).parents[2] / "data/inherited-1", tmp_path / "cursors")
    files = ProgressFiles(tmp_path)
    await files.open()
    (file,) = files.others(())
    await files.close()

    floors = {key: cursor.rpartition("-")[2] for key, cursor in file.state.floors}
    assert floors == {key_of(""): "4", key_of("a"): "0"}
