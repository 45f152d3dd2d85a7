"""An edited watch or handler keeps its place, and a stop or reload lets its run end."""

import asyncio
import json
import signal
import sys

import pytest

from agent.model.watches import event_handler_plans
from agent.watches.identity import describe, fingerprints_of, predecessors
from gossip.handlers import runner
from tests.agent.watches.test_missed import busy, counts, fire, losses
from tests.agent.watches.test_resume import cursor_files, idle, names
from tests.agent.watches.test_watches import plan, receiving, shell, told
from tests.support.agent_process import client, started
from tests.support.agents import eventually, running
from tests.support.firing import ID, state
from tests.support.handlers import answers, handling

pytestmark = pytest.mark.slow


def words(file):
    return file.read_text().split() if file.exists() else []


def hook(url, token="", **keys):
    config = {"path": url, "header": {"Authorization": [token]}}
    return plan(handler_type="http", http_handler_config=config, **keys)


@pytest.fixture
def patient(monkeypatch):
    """Let a run end however busy the machine is."""
    monkeypatch.setattr(runner, "GRACE", 60.0)


@pytest.mark.usefixtures("patient")
async def test_the_successor_gets_what_waits_after_the_last_run_of_its_predecessor(one, tmp_path):
    old, new, gate = tmp_path / "old", tmp_path / "new", tmp_path / "gate"
    await fire(one, "a")
    async with handling(one, shell(busy(old, gate))) as watches:
        await eventually(lambda: told(old))
        await fire(one, "b")
        watches.follow([shell(f"test -e {gate} && {busy(new, gate)}")])
        assert await state(one, f"c?id={ID}&receipts=handled&wait=200ms") == ("running", None)
        assert watches.stats()["handled"] == 1
        gate.touch()
        assert await state(one, f"c?id={ID}&receipts=handled") == ("handled", 0)

    assert (names(old), names(new), losses(new)) == (["a"], ["bc"], [0])


async def test_a_rotated_secret_repeats_nothing_and_keeps_the_receipts(one):
    async with receiving() as receiver:
        url = f"http://127.0.0.1:{receiver.port}/"
        async with handling(one, hook(url + "x", "old"), hook(url + "y", "old")) as watches:
            await idle(watches, 2)
            assert await state(one, f"a?id={ID}&receipts=handled") == ("handled", None)
            watches.follow([hook(url + "y", "new"), hook(url + "x", "new")])
            await idle(watches, 6)
            assert await state(one, f"a?id={ID}&receipts=handled") == ("handled", None)

    assert [(got["authorization"], body) for _, got, body in receiver.requests[4:]] == [
        ("new", b"[]\n")
    ] * 2


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("program", "name", "expected", "missed", "logged"),
    [
        ("other", "a", "aa", 0, []),
        ("same", "", "aa", 0, []),
        ("same", "b", "", 2, [2]),
        ("other", "b", "", 0, [2]),
    ],
    ids=["handler", "wider filter", "other filter", "new watch"],
)
async def test_waiting_events_run_after_an_edit_or_are_reported(
    tmp_path, caplog, restarts, *, program, name, expected, missed, logged
):
    file, data = tmp_path / "told", tmp_path / "data"
    edited = plan(args=[str(tmp_path / program)], name=name)

    def install():
        (tmp_path / program).write_text(f"#!/bin/sh\n{busy(file, tmp_path)}")
        (tmp_path / program).chmod(0o700)

    async with (
        running(data_dir=str(data)) as one,
        handling(one, plan(args=[str(tmp_path / "same")], name="a")) as watches,
    ):
        await fire(one, "a", "b", "a")
        await eventually(lambda: watches.runs()["not_started"] and not watches.stats()["handling"])
        if not restarts:
            install()
            watches.follow([edited])
            await eventually(lambda: watches.runs()["handled"])
    if restarts:
        install()
        async with running(data_dir=str(data)) as one, handling(one, edited) as watches:
            await idle(watches, 1)

    assert (names(file), losses(file)) == ([expected], [missed])
    assert sum(counts(caplog.text)) == sum(logged)
    assert len(cursor_files(data)) == 1


@pytest.mark.parametrize("edit", ["", "; true"])
async def test_a_cursor_without_its_second_line_keeps_its_place(tmp_path, edit):
    file, data = tmp_path / "told", tmp_path / "data"
    async with running(data_dir=str(data)) as one:
        await fire(one, "a")
        async with handling(one, shell(busy(file, tmp_path))) as watches:
            await idle(watches, 1)
        await fire(one, "b")
    (cursor,) = cursor_files(data)
    cursor.write_bytes(cursor.read_bytes().splitlines(keepends=True)[0])
    edited = shell(busy(file, tmp_path) + edit)
    async with running(data_dir=str(data)) as one, handling(one, edited) as watches:
        await idle(watches, 1)

    assert (names(file), losses(file)) == (["a", "b"], [0, 0])


@pytest.mark.usefixtures("patient")
async def test_an_edited_event_handler_keeps_member_events_and_coalescable_ones(one, tmp_path):
    file, gate = tmp_path / "told", tmp_path / "gate"
    command = f"echo $SERF_EVENT >>{file}; until [ -e {gate} ]; do sleep 0.05; done"
    async with handling(one, command) as watches:
        await one.agent.user_events.sender.fire("first")
        await eventually(lambda: words(file))
        await one.agent.user_events.sender.fire_serf("delayed")
        watches.follow(event_handler_plans(f"{command}; echo new >>{file}"))
        gate.touch()
        await idle(watches, 3)

    assert sorted(words(file)) == ["member-join", "new", "new", "user", "user"]


@pytest.mark.parametrize(
    ("idempotent", "expected", "missed"), [(False, "", 1), (True, "a", 0)], ids=["once", "again"]
)
async def test_an_edit_ends_a_hung_run(one, tmp_path, monkeypatch, *, idempotent, expected, missed):
    monkeypatch.setattr(runner, "GRACE", 0.0)
    old, new = tmp_path / "old", tmp_path / "new"
    await fire(one, "a")
    async with handling(one, shell(busy(old, tmp_path / "gate"), idempotent=idempotent)) as watches:
        await eventually(lambda: told(old))
        watches.follow([shell(busy(new, tmp_path), idempotent=idempotent)])
        await idle(watches, 2)
        assert watches.runs()["interrupted"] == 1

    assert (names(new), losses(new)) == ([expected], [missed])


@pytest.mark.usefixtures("patient")
async def test_a_replaced_query_handler_finishes_its_answer_and_takes_no_other_query(one, tmp_path):
    gate = tmp_path / "gate"
    entry = f"query=until [ -e {gate} ]; do sleep 0.05; done; echo late"
    async with handling(one, entry) as watches:
        asking = asyncio.create_task(answers(one, "x"))
        await eventually(lambda: watches.stats()["handling"])
        watches.follow(event_handler_plans("query=echo new"))
        answer = (await one.put("/v1/agent/query/y?timeout=10s")).json
        assert (len(answer["Replies"]), watches.stats()["handled"]) == (1, 2)
        assert not asking.done()
        gate.touch()

        assert await asking == [b"late\n"]


def test_a_place_is_inherited_only_where_that_is_unambiguous():
    def pairs(old, new):
        return predecessors(
            dict(enumerate(map(fingerprints_of, new))), dict(enumerate(map(fingerprints_of, old)))
        )

    x, y = hook("http://a/x?key=1"), hook("http://a/y?key=1")

    assert pairs([x, y], [hook("http://a/y?key=2"), hook("http://b/")]) == {0: 1, 1: 0}
    assert pairs([x, y], [hook("http://b/x"), hook("http://b/y")]) == {}
    assert pairs([x], event_handler_plans("user=true")) == {}


def test_a_description_has_no_secrets():
    plans = [
        hook("http://s3cret@host/s3cret", "s3cret", name="a"),
        shell("KEY=s3cret ./run", "key", key="k"),
        *event_handler_plans("user:a=./run s3cret"),
    ]

    assert list(map(describe, plans)) == [
        "event a by HTTP to host",
        "key watch to sh",
        "event handler for user:a to ./run",
    ]


# Processes

PATIENT = "import gossip.handlers.runner as r\nr.GRACE = 60\n"


@pytest.mark.parametrize("leaves", [False, True])
async def test_a_stop_lets_the_run_end_and_starts_no_other(tmp_path, leaves):
    file, gate = tmp_path / "told", tmp_path / "gate"
    argv = client(tmp_path, f"-event-handler=user={busy(file, gate)}; echo 0 >>{file}")
    with started(*argv, before=PATIENT) as agent:
        agent.until("Log data")
        for payload in (b"1", b"2"):
            agent.get("/v1/event/fire/a", "PUT", payload)
        await eventually(lambda: told(file))
        if leaves:
            agent.get("/v1/agent/leave", "PUT")
        else:
            agent.process.send_signal(signal.SIGTERM)
            agent.until("caught signal")
        await eventually(lambda: '"watching":"0"' in agent.get("/v1/agent/self")[1])
        gate.touch()
        assert (agent.end()[0], told(file)) == (0, [1, 0])
    with started(*argv) as agent:
        await eventually(lambda: told(file) == [1, 0, 2, 0])

    assert losses(file) == [0, 0]


async def test_a_second_signal_sends_sigterm_and_a_third_sigkill(tmp_path):
    file = tmp_path / "told"
    script = (
        f'trap "echo 2 >>{file}" TERM; echo 1 >>{file}; for i in $(seq 600); do sleep 0.1; done'
    )
    before = PATIENT + "import agent.process.programs as p\np.TERM_WAIT = 60\n"
    with started(*client(tmp_path, f"-event-handler=user={script}"), before=before) as agent:
        agent.until("Log data")
        agent.get("/v1/event/fire/a", "PUT", b"")
        await eventually(lambda: told(file))
        agent.process.send_signal(signal.SIGTERM)
        await eventually(lambda: '"watching":"0"' in agent.get("/v1/agent/self")[1])
        agent.process.send_signal(signal.SIGTERM)
        await eventually(lambda: told(file) == [1, 2])

        assert agent.end(signal.SIGTERM)[0] == 0


async def test_a_handler_that_edits_its_own_watch_and_reloads_runs_once(tmp_path):
    file, settings, edited, port = (tmp_path / n for n in ("told", "s.json", "edited", "port"))
    reload = f'"{sys.executable}" -m agent reload -http-addr=127.0.0.1:$(cat {port})'
    old = f"grep -q ID || exit 0; cp {edited} {settings}; {reload} && echo 1 >>{file}"
    for path, handler in ((settings, old), (edited, busy(file, tmp_path))):
        path.write_text(json.dumps({"watches": [{"type": "event", "handler": handler}]}))
    with started(*client(tmp_path, f"-config-file={settings}"), before=PATIENT) as agent:
        agent.until("Log data")
        port.write_text(str(agent.port))
        agent.get("/v1/event/fire/a", "PUT", b"")
        await eventually(lambda: len(told(file)) == 2, within=60)

    assert (told(file), losses(file)) == ([1, []], [0])
