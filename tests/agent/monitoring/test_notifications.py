"""Notifications in virtual time: once per pool, and a repeat instead of a loss."""

import asyncio
import json
from dataclasses import replace
from datetime import datetime
from email.utils import formatdate
from unittest.mock import patch

import pytest

from agent.config.parse import parse
from agent.config.schema import AgentConfigError
from agent.model.receivers import Format, Receiver
from agent.monitoring.notifications import alert_outbox, election, outbox, stored
from agent.monitoring.notifications.bodies import chat_text
from gossip.serf.queries.incoming import NOTIFY_QUERY
from gossip.system.machine import machine_of
from tests.support.agents import eventually
from tests.support.notifying import OPEN, QUIET, RESOLVED, WATCHFUL, notifying
from tests.support.pages import ROOT
from tests.support.receivers import SECRET

pytestmark = pytest.mark.slow

virtual_time = pytest.mark.virtual_time


@pytest.fixture
async def scene(monkeypatch):
    async with notifying(monkeypatch) as scene:
        yield scene


@virtual_time
async def test_each_receiver_is_told_once_by_the_agents_that_have_it(scene, caplog):
    chat, pager = await scene.hook(), await scene.hook()
    await scene.start("abcd", chat)
    await scene.start("ij", chat, pager)
    await scene.start("k")
    heard = scene.agents["k"].agent.cluster.subscribe()
    scene.agents["a"].agent.cluster.query_handlers.others.append(pytest.fail)
    caplog.clear()

    incidents = [scene.open(f"db-{number:02}") for number in range(20)]
    await asyncio.sleep(QUIET)
    for incident in incidents:
        scene.report(replace(incident, reason="More is known."))
        scene.end(incident)
    await asyncio.sleep(QUIET)

    wanted = [(state, "failed", one.id) for state in ("open", "resolved") for one in incidents]
    assert chat.told == pager.told == wanted
    assert chat.bodies[0]["text"] == "Open in dc1: db-00: its process ended. R. Next: N."
    assert chat.bodies[20]["text"] == "Resolved in dc1: Back."
    assert [one.message for one in caplog.records if one.levelname != "INFO"] == []
    await scene.agents["k"].agent.cluster.fire("last")
    assert (await anext(heard)).name == "last"


@virtual_time
async def test_an_agent_that_notices_late_learns_of_the_delivery(scene):
    chat = await scene.hook()
    await scene.start("a", chat)
    incident = scene.open()
    await chat.has(1)
    await asyncio.sleep(QUIET)
    await scene.start("b", chat)

    scene.report(incident, "b")
    await asyncio.sleep(QUIET)

    assert chat.told == [OPEN]


@virtual_time
async def test_others_take_over_from_senders_that_die_during_and_after_the_opening(scene):
    chat = await scene.hook()
    await scene.start("abc", chat)
    chat.status = lambda _: None

    incident = scene.open()
    await eventually(lambda: chat.attempts, within=30)
    chat.status = lambda _: 200
    await scene.stop(chat.attempts[0][1]["sender"])
    await chat.has(1)
    await asyncio.sleep(2)
    await scene.stop(chat.bodies[0]["sender"])
    scene.end(incident)
    await asyncio.sleep(QUIET)

    assert chat.told == [OPEN, RESOLVED]


@pytest.mark.parametrize("failure", [503, None])
@virtual_time
async def test_the_only_agent_that_reaches_the_receiver_gets_its_turn(scene, failure):
    chat = await scene.hook()
    await scene.start("abcz", chat)
    chat.status = lambda body: 200 if body["sender"] == "z" else failure

    incident = scene.open()
    await asyncio.sleep(election.PATIENCE + QUIET)
    scene.end(incident)
    await asyncio.sleep(election.PATIENCE + QUIET)

    assert chat.told == [OPEN, RESOLVED]


@virtual_time
async def test_an_id_that_recurs_is_sent_again_also_if_only_one_agent_sees_it(scene):
    chat = await scene.hook()
    await scene.start("ab", chat)

    for names in ("ab", "ab", "b", "a"):
        count = len(chat.bodies)
        incident = scene.open(names=names)
        await chat.has(count + 1)
        scene.end(incident, names)
        await chat.has(count + 2)
        await asyncio.sleep(1)
    await asyncio.sleep(QUIET)

    assert chat.told == [OPEN, RESOLVED] * 4


@virtual_time
async def test_a_receiver_that_is_down_is_named_and_tried_again_also_after_a_restart(
    scene, tmp_path, caplog
):
    chat = await scene.hook()
    await scene.start("a", chat, data_dir=str(tmp_path))
    scene.open("told")
    await chat.has(1)
    chat.status = lambda _: 503

    scene.end(scene.open())
    await asyncio.sleep(1200)
    seen = await scene.overview("a")
    times = [at for at, _ in chat.attempts[1:]]
    await scene.stop("a")
    chat.status = lambda _: 200
    await scene.start("a", chat, data_dir=str(tmp_path))
    scene.open("told")
    await asyncio.sleep(QUIET)

    assert (seen["State"], seen["Headline"]) == ("notify", f"a cannot notify {chat.host}")
    assert "HTTP 503" in seen["Reason"]
    assert len(times) == 8
    assert times[-1] - times[-2] < outbox.LAST_RETRY + 5
    assert chat.told[1] == RESOLVED
    assert OPEN not in chat.told
    assert (await scene.overview("a"))["Problems"] == []
    assert SECRET not in f"{seen} {caplog.text} {(tmp_path / 'notifications.json').read_text()}"


@virtual_time
@pytest.mark.parametrize("stops", [False, True])
async def test_messages_are_stored_once_the_disk_has_room(scene, tmp_path, caplog, stops):
    chat = await scene.hook()
    chat.status = lambda _: 503
    await scene.start("a", chat, data_dir=str(tmp_path))
    with patch.object(stored, "write_private", side_effect=OSError("the disk is full")):
        scene.open()
        await asyncio.sleep(QUIET)

    await (scene.stop("a") if stops else asyncio.sleep(6))

    (saved,) = stored.load(tmp_path / "notifications.json").values()
    assert [one.incident.id for one in saved.waiting] == ["db"]
    assert caplog.text.count("the disk is full") == 1


@virtual_time
async def test_no_message_is_dropped_in_silence(scene, monkeypatch, caplog):
    monkeypatch.setattr(outbox, "MAX_WAITING", 3)
    monkeypatch.setattr(outbox, "MAX_WAIT", 100)
    chat = await scene.hook()
    await scene.start("a", chat)
    chat.status = lambda body: {"rejected": 400, "taken": 200}.get(body["id"], 500)

    for name in ("oldest", "rejected", "taken", "expired"):
        scene.open(name)
    await asyncio.sleep(300)
    scene.open("removed")
    one = scene.agents["a"]
    one.agent.config = one.agent.config.replace(notify=())
    await one.monitor.follow_receivers()

    dropped = [text for text in caplog.messages if text.startswith("notification dropped")]
    names = [text.partition('incident="')[2].partition(":")[0] for text in dropped]
    assert names == ["oldest", "rejected", "expired", "removed"]
    assert chat.told == [("open", "failed", "taken")]
    counts = {"delivered": 1, "failed": len(chat.attempts) - 1, "dropped": 4}
    assert one.monitor.metrics.notifications == counts


@pytest.mark.parametrize(("rejections", "told"), [(3, [OPEN]), (4, [])])
@virtual_time
async def test_a_rejected_message_is_tried_a_few_times(scene, rejections, told):
    chat = await scene.hook()
    await scene.start("a", chat)
    chat.status = lambda _: 400 if len(chat.attempts) <= rejections else 200

    scene.open()
    await asyncio.sleep(600)

    assert (len(chat.attempts), chat.told) == (4, told)


@pytest.mark.parametrize("seconds", [40, 400])
@virtual_time
async def test_the_whole_pool_waits_as_long_as_the_receiver_asks(scene, seconds):
    chat = await scene.hook()
    await scene.start("abcd", chat)
    chat.status = lambda _: 429 if len(chat.attempts) == 1 else 200
    chat.headers = f"Retry-After: {seconds}\r\n"

    scene.open()
    await asyncio.sleep(seconds + QUIET)

    (refused_at, _), (taken_at, _) = chat.attempts
    assert seconds <= taken_at - refused_at < seconds + 20


@virtual_time
async def test_malformed_queries_change_nothing(scene, caplog):
    chat = await scene.hook()
    await scene.start("a", chat)
    await scene.start("b")
    head, key = b"\x03" + election.tag_of(chat.url), election.key_of("db", "open")
    caplog.clear()

    for payload in (b"", head + key, head + key + b"\xff" * 4, b"\x09" + head[1:] + key + bytes(4)):
        scene.agents["b"].agent.cluster.query(NOTIFY_QUERY, payload)
    await asyncio.sleep(2)
    scene.open("db")
    scene.open("not UTF-8 \udcff")
    await chat.has(2)

    assert chat.told == [OPEN, ("open", "failed", "not UTF-8 ?")]
    assert [one.levelname for one in caplog.records if one.levelname != "INFO"] == []


@virtual_time
async def test_each_side_of_a_partition_sends_once(scene):
    chat = await scene.hook()
    await scene.start("abcdef", chat, pool=WATCHFUL | {"reconnect_interval": 2})
    network = asyncio.get_running_loop().network

    network.partition("cut", [list("abc"), list("def")])
    await asyncio.sleep(QUIET)
    opened = list(chat.bodies)
    network.mend()
    await asyncio.sleep(2 * QUIET)

    assert sorted(body["sender"] in "abc" for body in opened) == [False, True]
    assert {(body["state"], body["kind"]) for body in opened} == {("open", "partition")}
    assert len({(body["id"], *body["members"]) for body in opened}) == 1
    resolved = chat.bodies[2:]
    assert {body["state"] for body in resolved} == {"resolved"}
    assert sorted(body["id"] for body in resolved) == sorted({body["id"] for body in opened})


@virtual_time
async def test_an_open_alert_is_posted_again_before_it_expires(scene):
    manager = await scene.hook()
    await scene.start("a", manager, pool=WATCHFUL, form=Format.ALERTMANAGER)
    await scene.start("b", pool=WATCHFUL)

    await scene.stop("b")
    await manager.has(3, within=3 * alert_outbox.REFRESH_INTERVAL)

    (first,), (last,) = manager.bodies[0], manager.bodies[-1]
    assert first["labels"] == last["labels"]
    assert first["endsAt"] < last["endsAt"]


@virtual_time
@pytest.mark.parametrize("is_known", [True, False])
async def test_a_resolved_alert_does_not_end_in_alertmanagers_future(scene, is_known):
    has_ended = []

    def answer(alerts):
        now = machine_of().wall() - 12
        if is_end := "ending" in alerts[0]["annotations"]:
            has_ended.append(datetime.fromisoformat(alerts[0]["endsAt"]).timestamp() <= now)
        if is_end or is_known:
            manager.headers = f"Date: {formatdate(now, usegmt=True)}\r\n"
        return 200

    manager = await scene.hook()
    manager.status = answer
    await scene.start("a", manager, pool=WATCHFUL, form=Format.ALERTMANAGER)
    await scene.start("b", pool=WATCHFUL)
    await scene.stop("b")
    await manager.has(1)

    await scene.start("b", pool=WATCHFUL)
    await asyncio.sleep(QUIET)

    assert (has_ended[0], has_ended[-1]) == (is_known, True)


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("web_1 (db-2) failed at 12:03:02, in 0.6 s.", None),
        ("Run `gossip members -wan`.", "Run 'gossip members -wan'."),
        ("If so: gossip force-leave -wan e3.east", "If so: `gossip force-leave -wan e3.east`"),
        ("Run `gossip explain a.b`.", "Run '`gossip explain a.b`'."),
        ("If so: gossip force-leave web-1", None),
        ("<!channel>: @all", "`&lt;!channel&gt;`: `@\u200ball`"),
        ("[a](http://b) *c* _d_ :x: ~e", "`[a](http:\u200b//b`) `*c*` `_d_` `:x`: `~e`"),
        ("a`*b*`c\n# d\u202e", "`a'*b*'c` `#` d"),
    ],
)
def test_names_stay_text_in_a_chat(text, shown):
    assert chat_text(text) == (shown or text)


def test_the_first_format_of_the_file_opens():
    (one,) = stored.load(ROOT / "tests/data/notifications-0.4.0.json").values()

    assert [waiting.incident.end is None for waiting in one.waiting] == [False]
    assert len(one.delivered) == 1


@pytest.mark.parametrize("content", ["", "[]", '{"Outboxes": {"a": {"Waiting": [[{}, 1e99]]}}}'])
def test_a_damaged_file_gives_a_warning(tmp_path, content, caplog):
    (tmp_path / "file").write_text(content)

    assert stored.load(tmp_path / "file") == {}
    assert "may be lost or repeated" in caplog.text


def test_receivers_come_from_files_and_flags(tmp_path):
    values = {"notify": ["https://u:p@a/1", {"url": "http://b:9093/", "format": "alertmanager"}]}
    (tmp_path / "a.json").write_text(json.dumps(values))
    (tmp_path / "url").write_text(f"https://c/{SECRET}\n")
    flags = ["-dev", f"-config-dir={tmp_path}", '-hcl=notify = [{url = "http://h"}]']

    config = parse([*flags, f"-notify-file={tmp_path / 'url'}"])

    assert [one.host for one in config.notify] == ["a", "b:9093", "h", "c"]
    assert config.notify[1] == Receiver("http://b:9093/api/v2/alerts", Format.ALERTMANAGER)
    assert SECRET not in repr(config) + repr(config.notify)
    assert len(parse(["-dev", "-notify=http://a", "-notify=http://b"]).notify) == 2


@pytest.mark.parametrize(
    ("flag", "error"),
    [
        ("-notify=ftp://a/{}", "not an http:// or https:// URL"),
        ("-notify=http://a:{}", "not an http:// or https:// URL"),
        ("-notfy=http://a/{}", "did you mean"),
        ('-hcl=notfy = ["http://a/{}"]', "did you mean"),
        ('-hcl=notify = "http://a/{}"', "not a list"),
        ('-hcl=notify = [{{url = "http://a", format = "{}"}}]', "not json or alertmanager"),
    ],
)
def test_an_error_does_not_quote_the_url(flag, error):
    with pytest.raises(AgentConfigError, match=error) as caught:
        parse(["-dev", flag.format(SECRET)])

    assert SECRET not in str(caught.value)
