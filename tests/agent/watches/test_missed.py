"""Events that an agent missed reach its handlers, and those that a handler misses are counted."""

from __future__ import annotations

import asyncio
import errno
import json
import re
import signal
import sys
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest

from agent.events import merged_events
from agent.watches import missed, pool_events
from gossip import UserEvent
from tests.agent.daemon.test_run import client, started
from tests.agent.watches.test_event_handlers import handling
from tests.agent.watches.test_watches import shell, told
from tests.support import internals
from tests.support.agents import eventually, running

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.support.agents import TestAgent


def counts(log: str) -> list[int]:
    return [int(count) for count in re.findall(r"watch missed events count=(\d+)", log)]


def busy(file: Path, gate: Path) -> str:
    """A handler that appends its input to a file, and ends once the gate exists."""
    return f"cat >>{file}; until [ -e {gate} ]; do sleep 0.05; done"


async def fire(one: TestAgent, *names: str) -> None:
    count = one.agent.events.count + len(names)
    for name in names:
        await one.agent.user_events.fire(name)
    await eventually(lambda: one.agent.events.count == count)


async def test_a_busy_watch_counts_its_own_events_that_left_the_list(
    one: TestAgent, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    gate, files = tmp_path / "gate", {name: tmp_path / f"told-{name}" for name in ("", "a", "z")}
    async with handling(one, *(shell(busy(f, gate), name=name) for name, f in files.items())):
        await eventually(lambda: all(told(file) for file in files.values()))
        await fire(one, *["a", "b"] * 200, "z")
        gate.touch()
        await eventually(lambda: all(len(told(file)) == 2 for file in files.values()))

    assert [len(told(file)[1]) for file in files.values()] == [256, 127, 1]
    assert sorted(counts(caplog.text)) == [200 - 127, 401 - 256]


async def test_an_idle_watch_counts_an_event_that_a_burst_added_and_dropped(
    one: TestAgent, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with running("two") as two, handling(one, shell("true", name="rare")):
        await fire(two, "rare", *["other"] * 299)
        await eventually(lambda: one.agent.events.waiting == 1)
        await two.agent.join(one.gossip)
        await eventually(lambda: counts(caplog.text) == [1])


async def test_the_list_ends_with_an_event_that_overtook_the_missed_ones(one: TestAgent) -> None:
    async with running("two") as two:
        await fire(two, *["missed"] * 400)
        newest = UserEvent(await two.agent.cluster.fire("newest"), "newest", b"", coalesce=True)
        node = one.agent.cluster.node
        node.user_events.receive(
            newest, newest.encode(), None, node.enter(internals.clock(one.agent.cluster)())
        )
        await two.agent.join(one.gossip)
        await eventually(lambda: one.agent.events.count == 401)

    assert [event.ltime for event in one.agent.events.recent()] == list(range(146, 402))


async def test_a_slow_event_handler_keeps_the_newest_events_and_counts_only_its_own(
    one: TestAgent,
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(pool_events, "QUEUE", 2)
    file, gate = tmp_path / "told", tmp_path / "gate"
    async with handling(one, f"user:a={busy(file, gate)}"):
        await one.agent.user_events.fire("a", b"0")
        await eventually(lambda: bool(told(file)))
        for number in range(1, 6):
            await one.agent.user_events.fire("a", b"%d" % number)
            await one.agent.user_events.fire("other")
        await eventually(lambda: one.agent.events.count == 11)
        gate.touch()
        await eventually(lambda: told(file) == [0, 4, 5])

    assert counts(caplog.text) == [3]


async def test_the_count_of_waiting_events_is_written_when_the_disk_has_room_again(
    one: TestAgent, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(*_arguments: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(merged_events, "QUIET", 600)
    monkeypatch.setattr(merged_events, "PERIOD", 600)
    file = one.agent.config.local_dir / missed.FILE
    async with handling(one, "user=true"):
        with monkeypatch.context() as disk:
            disk.setattr(missed, "write_private", full)
            await one.agent.user_events.fire_serf("delayed")
            await eventually(lambda: "No space left" in caplog.text)
        await eventually(file.exists)

    assert counts(caplog.text) == [1]
    assert not file.exists()


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
async def test_events_behind_a_busy_handler_are_counted_once_when_the_agent_ends(
    tmp_path: Path, number: signal.Signals
) -> None:
    gate, watched, handled = (tmp_path / name for name in ("gate", "watched", "handled"))
    settings = tmp_path / "settings.json"
    watch = {"type": "event", "name": "a", "handler": busy(watched, gate)}
    handler = f"user:a={busy(handled, gate)}"
    settings.write_text(
        json.dumps({"watches": [watch], "event_handlers": [handler], "leave_on_terminate": False})
    )
    argv, saved = client(tmp_path, f"-config-file={settings}"), tmp_path / "data" / missed.FILE
    try:
        with started(*argv) as agent:
            agent.until("Log data")
            await eventually(lambda: bool(told(watched)))
            for name in ["a", "b"] * 10:
                agent.get(f"/v1/event/fire/{name}", "PUT", b"1")
            await eventually(
                lambda: (
                    saved.exists()
                    and [n for _, n in json.loads(saved.read_text())] in ([10, 9], [9, 10])
                )
            )
            log = agent.end(number)[1]
    finally:
        gate.touch()
    with started(*argv) as agent:
        agent.until("Log data")
        await eventually(lambda: not saved.exists())
        log += "\n".join(agent.lines)
        agent.process.terminate()
        log += agent.process.stdout.read()

    assert sorted(counts(log)) == [9, 10]


@pytest.mark.parametrize("leaves", [False, True])
async def test_a_restarted_server_gives_the_missed_events_to_its_list_and_handlers(
    one: TestAgent, tmp_path: Path, leaves: bool
) -> None:
    watched, handled, settings = (tmp_path / name for name in ("watched", "handled", "s.json"))
    watch = {"type": "event", "handler": f"cat >>{watched}"}
    settings.write_text(
        json.dumps({"watches": [watch], "event_handlers": [f"user=cat >>{handled}"]})
    )
    argv = client(tmp_path, "-server", f"-config-file={settings}", f"-retry-join={one.gossip}")
    await one.agent.user_events.fire("old", b"-1")
    with started(*argv) as agent:
        await asyncio.to_thread(agent.until, "joined nodes")
        port = agent.lan_port
        if leaves:
            await asyncio.to_thread(agent.get, "/v1/agent/leave", "PUT")
        await asyncio.to_thread(agent.end, None if leaves else signal.SIGTERM)
    for number in range(10):
        await one.agent.user_events.fire("missed", b"%d" % number)

    with started(*argv, f"-serf-lan-port={port}") as agent:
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


async def test_the_watch_command_counts_the_events_that_it_missed(
    one: TestAgent, tmp_path: Path
) -> None:
    file, gate = tmp_path / "told", tmp_path / "gate"
    async with command(one, busy(file, gate)) as process, asyncio.timeout(20):
        await eventually(lambda: bool(told(file)))
        await fire(one, *["a", "b"] * 200)
        gate.touch()

        assert b"missed 72 events" in await process.stderr.readline()
