"""A lack of threads or descriptors uses up no event in silence, and floods no log."""

import asyncio
import errno
import logging
import os
import socket
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from gossip import Cluster, Config
from gossip.system.locked_file import LockedFile
from gossip.system.sockets import ACCEPTS, bound_socket
from tests.support.agents import eventually

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]


def member(folder):
    return Cluster(Config.local("app", bind="127.0.0.1", port=0), event_log=folder / "log")


@contextmanager
def without_threads():
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(threading.Thread, "start", refuse)
        yield


class InlineExecutor(ThreadPoolExecutor):
    """Stands for the one thread that a start needs."""

    def submit(self, job):
        future = Future()
        future.set_result(job())
        return future


@pytest.fixture(autouse=True)
def _quick_retries(monkeypatch):
    monkeypatch.setattr("gossip.handlers.runner.FIRST_PAUSE", 0.01)


async def test_a_coroutine_runs_although_its_records_get_no_thread(tmp_path):
    ran = []

    async def handle(event):
        ran.append(event.payload)

    cluster = member(tmp_path)
    cluster.on_event("job", handle)
    async with cluster:
        with without_threads():
            await cluster.fire("job", b"1")
            await eventually(lambda: ran)
    assert ran == [b"1"]


async def test_a_plain_handler_without_a_thread_is_tried_again(tmp_path, caplog):
    ran, missed = [], []
    cluster = member(tmp_path)
    cluster.on_event("job", lambda event: ran.append(event.payload), on_missed=missed.append)
    async with cluster:
        with without_threads():
            await cluster.fire("job", b"1")
            await cluster.fire("job", b"2")
            await eventually(lambda: caplog.text.count("event handler cannot run") > 1)
        await eventually(lambda: len(ran) == 2)
    assert (ran, missed) == ([b"1", b"2"], [])
    assert "event handler failed" not in caplog.text


async def test_events_that_wait_through_a_first_life_without_threads_run_after_it(tmp_path):
    ran = []

    def with_handler():
        cluster = member(tmp_path)
        cluster.on_event("job", lambda event: ran.append(event.payload))
        return cluster

    with without_threads():
        asyncio.get_running_loop().set_default_executor(InlineExecutor())
        async with with_handler() as cluster:
            await cluster.fire("job", b"1")
    async with with_handler():
        assert await eventually(lambda: ran) == [b"1"]


async def test_a_cursor_that_finds_no_descriptor_reports_a_loss_after_the_restart(
    tmp_path, monkeypatch
):
    ran, missed, go = [], [], asyncio.Event()

    def no_descriptor(*_arguments, **_options):
        raise OSError(errno.EMFILE, "Too many open files")

    async def handle(event):
        ran.append(event.payload)
        await go.wait()

    async def note(count):
        missed.append(count)

    def with_handler():
        cluster = member(tmp_path)
        cluster.on_event("job", handle, on_missed=note)
        return cluster

    async with with_handler() as cluster:
        await cluster.fire("job", b"1")
        await cluster.fire("job", b"2")
        await eventually(lambda: ran)
        with monkeypatch.context() as patch:
            patch.setattr(os, "open", no_descriptor)
            closing = asyncio.ensure_future(cluster.close())
            await asyncio.sleep(0)
            go.set()
            await closing
    assert ran == [b"1"]
    async with with_handler():
        await eventually(lambda: missed)


def test_a_round_of_accepts_ends_at_the_first_that_finds_no_descriptor(monkeypatch, caplog):
    def no_descriptor(_sock):
        raise OSError(errno.EMFILE, "Too many open files")

    async def one_round():
        sock = bound_socket(socket.SOCK_STREAM, "127.0.0.1", 0)
        loop = asyncio.get_running_loop()
        async with await loop.create_server(asyncio.Protocol, sock=sock, backlog=ACCEPTS):
            with socket.create_connection(sock.getsockname()):
                await eventually(lambda: caplog.records, every=0)

    monkeypatch.setattr(socket.socket, "accept", no_descriptor)
    with caplog.at_level(logging.ERROR, "asyncio"):
        asyncio.run(one_round())
    assert len(caplog.records) == 1


async def test_a_stop_with_a_failing_snapshot_claims_no_recovery(tmp_path, monkeypatch, caplog):
    def full(*_arguments, **_options):
        raise OSError(errno.ENOSPC, "No space left on device")

    caplog.set_level(logging.INFO, "gossip")
    monkeypatch.setattr(LockedFile, "append", full)
    monkeypatch.setattr(LockedFile, "rewrite", full)
    async with Cluster(Config.local("app", bind="127.0.0.1", port=0), snapshot=tmp_path / "s"):
        pass
    assert "the snapshot cannot be written" in caplog.text
    assert "recovered" not in caplog.text
