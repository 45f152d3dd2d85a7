"""Events that an agent missed reach its handlers, and those that a handler misses are counted."""

import asyncio
import json
import os
import re
import signal
import sys
import threading
from contextlib import asynccontextmanager
from functools import partial
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from agent.events import user_events
from agent.watches import event_watch, handler_queue
from gossip.serf.event_log import entries
from simulations.local.ports import Ports
from tests.agent.watches.test_watches import receiving, shell, told, watching
from tests.support.agent_process import client, started
from tests.support.agents import eventually, running
from tests.support.event_logs import miss, receive_plain
from tests.support.handlers import handling
lazy from tests.support.agents import TestAgent

pytestmark = pytest.mark.slow


def counts(log: str) -> list[int]:
    return [int(count) for count in re.findall(r"watch missed events count=(\d+)", log)]


def busy(file: Path, gate: Path) -> str:
    """A handler that appends its input and its losses to files, and ends once the gate exists."""
    record = f"echo $GOSSIP_EVENTS_MISSED >>{file}.missed; cat >>{file}"
    return f"{record}; until [ -e {gate} ]; do sleep 0.05; done"


def losses(file: Path) -> list[int]:
    """Read what each run of a `busy` handler was told."""
    return told(file.with_name(f"{file.name}.missed"))


async def fire(one: TestAgent, *names: str) -> None:
    count = one.agent.events.count + len(names)
    for name in names:
        await one.agent.user_events.sender.fire(name)
    await eventually(lambda: one.agent.events.count == count)


async def test_busy_watches_and_handlers_lose_none_of_400_events(
    one: TestAgent, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    gate, every, some, handled = (tmp_path / name for name in ("gate", "all", "some", "handled"))
    plans = shell(busy(every, gate)), shell(busy(some, gate), name="a")
    async with handling(one, *plans, f"user={busy(handled, gate)}"):
        await eventually(lambda: told(every) and told(some))
        for number in range(400):
            await one.agent.user_events.sender.fire("ab"[number % 2], b"%d" % number)
        gate.touch()
        await eventually(lambda: len(told(handled)) == 400 and len(told(every)) == 3, within=60)

    assert told(handled) == list(range(400))
    assert [[event["LTime"] for event in run] for run in told(every)] == [
        [],
        list(range(1, 257)),
        list(range(257, 401)),
    ]
    assert [len(run) for run in told(some)] == [0, 200]
    assert {*losses(every), *losses(some), *losses(handled)} == {0}
    assert counts(caplog.text) == []


async def test_a_run_is_limited_in_bytes(
    one: TestAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_watch, "MAX_BYTES", 400)
    file = tmp_path / "told"
    await fire(one, *"abcde")
    async with handling(one, shell(f"cat >>{file}")):
        await eventually(lambda: len(told(file)) == 3)

    assert ["".join(event["Name"] for event in run) for run in told(file)] == ["ab", "cd", "e"]


async def test_a_steady_stream_is_gathered_into_fewer_runs(
    one: TestAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_watch, "BURST", 0)
    # A full run skips the pause, and a fast machine fires enough events to fill one.
    monkeypatch.setattr(event_watch, "MAX_EVENTS", sys.maxsize)
    file, clock = tmp_path / "told", asyncio.get_running_loop().time
    began = clock()
    async with handling(one, shell(f"cat >>{file}")):
        while len(told(file)) < 6:
            await fire(one, "a")

    assert clock() - began >= 5 * event_watch.RUN_INTERVAL


async def test_no_pause_follows_a_full_run(
    one: TestAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(event_watch, "BURST", 0)
    monkeypatch.setattr(event_watch, "RUN_INTERVAL", 3600)
    monkeypatch.setattr(event_watch, "MAX_EVENTS", 2)
    file = tmp_path / "told"
    await fire(one, *"abcde")
    async with handling(one, shell(f"cat >>{file}")):
        await eventually(lambda: len(told(file)) == 3)

    assert ["".join(event["Name"] for event in run) for run in told(file)] == ["ab", "cd", "e"]


async def test_an_idle_watch_gets_its_event_from_a_burst_that_overflows_the_list(
    one: TestAgent, tmp_path: Path
) -> None:
    file = tmp_path / "told"
    async with running("two") as two, handling(one, shell(f"cat >>{file}", name="rare")):
        await fire(two, "rare", *["other"] * 299)
        await two.agent.join(one.gossip)
        await eventually(lambda: [len(run) for run in told(file)] == [0, 1])


async def test_a_missed_notice_reaches_the_next_run_of_every_handler_once(
    one: TestAgent, tmp_path: Path
) -> None:
    plain, eager, handled = (tmp_path / name for name in ("plain", "eager", "handled"))
    async with (
        receiving() as receiver,
        handling(
            one,
            shell(busy(plain, tmp_path), name="a"),
            shell(busy(eager, tmp_path), name="a", idempotent=True),
            f"user:a={busy(handled, tmp_path)}",
            receiver.plan(),
        ),
    ):
        await eventually(lambda: told(plain) and told(eager) and receiver.requests)
        await miss(one, "far", 3, 9)
        await eventually(lambda: told(eager) == [[], []])
        for runs in (1, 2):
            await one.agent.user_events.sender.fire("a", b"1")
            await eventually(
                lambda runs=runs: (
                    [len(told(plain)), len(told(eager)), len(told(handled)), len(receiver.requests)]
                    == [runs + 1, runs + 2, runs, runs + 1]
                )
            )

    assert (losses(plain), losses(eager), losses(handled)) == ([0, 7, 0], [0, 7, 0, 0], [7, 0])
    assert [got["x-gossip-events-missed"] for _, got, _ in receiver.requests] == ["0", "7", "0"]


async def test_events_that_expire_behind_a_busy_handler_are_counted(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(entries, "LINGERING", 4)
    file, gate = tmp_path / "told", tmp_path / "gate"
    async with running(event_retention=0.0) as one, handling(one, shell(busy(file, gate))):
        await eventually(lambda: told(file))
        for name in "abcdefghij":
            await fire(one, name)
        gate.touch()
        await eventually(lambda: len(told(file)) == 2)

    assert [event["Name"] for event in told(file)[1]] == list("ghij")
    assert (losses(file), counts(caplog.text)) == ([0, 6], [6])


async def test_a_watch_gets_only_what_its_token_may_read(tmp_path: Path) -> None:
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    files = {token: tmp_path / f"told-{token}" for token in ("master", "reader", "", "unknown")}
    plans = [shell(f"cat >>{file}", token=token) for token, file in files.items()]
    rules = json.dumps({"ID": "reader", "Rules": 'event "a" { policy = "read" }'}).encode()
    async with running(server=True, bootstrap=True, **acls) as one:
        await eventually(lambda: one.agent.serving_store is not None)
        assert (await one.put("/v1/acl/update?token=master", rules)).status == 200
        await fire(one, "a", "b")
        async with watching(one, *plans) as watches:
            await eventually(lambda: sum(map(len, map(told, files.values()))) == 3)
            await eventually(lambda: watches.stats()["errors"] == 1)

    names = [[[event["Name"] for event in run] for run in told(file)] for file in files.values()]
    assert names == [[["a", "b"]], [["a"]], [[]], []]


async def test_a_watch_gets_no_node_filter_with_members_that_it_may_not_read(tmp_path):
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    files = {token: tmp_path / f"told-{token}" for token in ("master", "reader")}
    plans = [shell(f"cat >>{file}", token=token) for token, file in files.items()]
    rules = json.dumps({"ID": "reader", "Rules": 'event "" { policy = "read" }'}).encode()
    async with running("one", server=True, bootstrap=True, **acls) as one:
        await eventually(lambda: one.agent.serving_store is not None)
        await one.put("/v1/acl/update?token=master", rules)
        await one.put("/v1/event/fire/a?where=dc=dc1&token=master")
        await eventually(lambda: len(one.agent.events))
        async with watching(one, *plans):
            await eventually(lambda: all(map(told, files.values())))

    assert [told(file)[0][0]["NodeFilter"] for file in files.values()] == ["^one$", "(hidden)"]


async def test_the_list_ends_with_an_event_that_overtook_the_missed_ones(
    one: TestAgent, monkeypatch: pytest.MonkeyPatch
) -> None:
    def hang(file: int, data: bytes) -> int:
        if threading.current_thread().name == "event log":
            mended.wait(60)
        return write(file, data)

    mended, write = threading.Event(), os.write
    monkeypatch.setattr(user_events, "MAX_DELAY", 60)
    async with running("two") as two:
        await fire(two, *["missed"] * 400)
        await receive_plain(one, await two.agent.cluster.fire("newest", coalesce=False), "newest")
        monkeypatch.setattr(os, "write", hang)  # the missed ones reach the list after the ring
        await two.agent.join(one.gossip)
        await eventually(lambda: one.agent.events.count == 401)
        mended.set()

    assert [event.ltime for event in one.agent.events.recent()] == list(range(146, 402))


@pytest.mark.parametrize(("queue", "expected"), [(8, [0, 4, 2, 3, 6]), (1, [0, 4, 3, 6])])
async def test_a_busy_event_handler_gets_the_last_event_of_each_burst(
    one: TestAgent, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, queue: int, expected: list[int]
) -> None:
    monkeypatch.setattr(handler_queue, "QUEUE", queue)
    file, fast, gate = tmp_path / "told", tmp_path / "fast", tmp_path / "gate"
    send = partial(one.agent.user_events.sender.fire_serf, coalesce=True)
    async with handling(one, f"user={busy(file, gate)}", f"user=cat >>{fast}"):
        await send("a", b"0", coalesce=False)
        await eventually(lambda: told(file))
        await asyncio.gather(
            send("a", b"1"), send("a", b"2"), send("b", b"3"), send("a", b"4", coalesce=False)
        )
        await eventually(lambda: told(fast) == [0, 4, 2, 3])
        await asyncio.gather(send("a", b"5"), send("a", b"6"))
        await eventually(lambda: told(fast)[-1] == 6)
        gate.touch()
        await eventually(lambda: told(file)[-1] == 6)

    assert told(file) == expected


async def test_an_agent_without_a_data_directory_counts_what_waits_when_it_stops(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    file = tmp_path / "told"
    plan = shell(busy(file, tmp_path / "gate"), name="a")
    async with running(dev=True) as one, handling(one, plan):
        await eventually(lambda: told(file))
        await fire(one, *"abab")

    assert counts(caplog.text) == [2]


@pytest.fixture
def lan_port():
    """The flag for a port that no other test takes while its agent is down."""
    with Ports() as ports:
        yield f"-serf-lan-port={ports.take()}"


@pytest.mark.parametrize("leaves", [False, True])
async def test_a_restarted_server_gives_the_missed_events_to_its_list_and_handlers(
    one: TestAgent, tmp_path: Path, lan_port: str, leaves: bool
) -> None:
    watched, handled, settings = (tmp_path / name for name in ("watched", "handled", "s.json"))
    watch = {"type": "event", "handler": f"cat >>{watched}"}
    settings.write_text(
        json.dumps({"watches": [watch], "event_handlers": [f"user=cat >>{handled}"]})
    )
    argv = client(tmp_path, "-server", f"-config-file={settings}", f"-retry-join={one.gossip}")
    await one.agent.user_events.sender.fire("old", b"-1")
    with started(*argv, lan_port) as agent:
        await asyncio.to_thread(agent.until, "joined nodes")
        if leaves:
            await asyncio.to_thread(agent.get, "/v1/agent/leave", "PUT")
        await asyncio.to_thread(agent.end, None if leaves else signal.SIGTERM)
    for number in range(10):
        await one.agent.user_events.sender.fire("missed", b"%d" % number)

    with started(*argv, lan_port) as agent:
        await asyncio.to_thread(agent.until, "Log data")
        await eventually(lambda: len(told(handled)) >= 10 and sum(map(len, told(watched))) >= 10)
        listed = json.loads(agent.get("/v1/event/list")[1])

    assert told(handled) == list(range(10))
    assert [event for run in told(watched) for event in run] == listed
    assert [event["Name"] for event in listed] == ["missed"] * 10


@asynccontextmanager
async def command(one: TestAgent, handler: str) -> AsyncIterator[asyncio.subprocess.Process]:
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "agent", "watch", "-type=event", "-name=a"),
        *(f"-http-addr=127.0.0.1:{one.port}", handler),
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        yield process
    finally:
        process.terminate()
        await process.wait()


async def test_the_watch_command_loses_nothing_while_busy_and_is_told_of_notices(
    one: TestAgent, tmp_path: Path
) -> None:
    file, gate = tmp_path / "told", tmp_path / "gate"
    await fire(one, "a")
    async with command(one, busy(file, gate)) as process, asyncio.timeout(20):
        await eventually(lambda: bool(told(file)))
        await miss(one, "far", 1, 3)
        await fire(one, *["a", "b"] * 200)
        gate.touch()
        await eventually(lambda: len(told(file)) == 2)
        listed = await one.get("/v1/event/list?name=a")

        assert b"missed 3 events" in await process.stderr.readline()
    assert [len(run) for run in told(file)] == [1, 200]
    assert told(file)[1][-128:] == listed.json
    assert losses(file) == [0, 3]
