"""``gossip lock`` as a process, against a real server."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import uuid
from dataclasses import replace

import pytest

from agent.commands.lock.recipes import ConflictError, Semaphore
from agent.commands.support.client import Client
from agent.commands.support.kv_client import KvClient
from agent.process.watchdog import now
from tests.agent.commands.test_process import ROOT
from tests.support.agents import eventually
from tests.support.prerequisites import require
from tests.support.processes import is_alive

pytestmark = pytest.mark.usefixtures("server")

SETTINGS = {"session_ttl_min": "1s"}
OURS = (sys.executable, "-m", "agent")
WORKER = "sleep 60 & echo $!; wait"
"""Prints the process ID of a grandchild."""
STUBBORN = f"trap '' TERM; {WORKER}"


@pytest.fixture
def prefix():
    return f"locks/{uuid.uuid4()}"


@pytest.fixture
def lock(prefix, monkeypatch):
    """Starts a lock command, which is killed after the test."""
    monkeypatch.setenv("SHELL", "/bin/sh")
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with contextlib.ExitStack() as stack:

        def start(*flags, child=WORKER, program=OURS):
            argv = [*program, "lock", *flags, prefix, child]
            process = stack.enter_context(subprocess.Popen(argv, cwd=ROOT, text=True, **pipes))
            stack.callback(process.kill)
            return process

        yield start


def sessions(gossip, prefix):
    listed = json.loads(gossip("session", "list", "-format=json").out)
    return [session["ID"] for session in listed if prefix in session["Name"]]


@pytest.mark.parametrize(
    ("flag", "code"),
    [
        ("-n=1", 2),
        ("-n=2", 2),
        ("-child-exit-code", 2),
        ("-child-exit-code=false", 0),
        ("-shell=false", 1),
    ],
)
def test_a_failed_child_leaves_no_key_or_session(gossip, prefix, flag, code):
    assert gossip("lock", flag, prefix, "exit 3").code == code
    assert gossip("kv", "get", "-recurse", prefix).out == ""
    assert not sessions(gossip, prefix)


@pytest.mark.system
@pytest.mark.interop
@pytest.mark.parametrize("limit", [1, 2])
def test_the_lock_passes_to_consul_and_back(lock, gossip, prefix, limit):
    flags, consul = (f"-n={limit}", "-pass-stdin"), [require("consul")]
    child = "echo $CONSUL_LOCK_HELD; cat"
    holders = [lock(*flags, child=child) for _ in range(limit)]
    assert [holder.stdout.readline() for holder in holders] == ["true\n"] * limit
    assert lock(*flags, "-timeout=100ms", child="true", program=consul).wait(20) == 1
    holder = holders[0]
    for program in (consul, OURS):
        waiter = lock(*flags, "-verbose", child=child, program=program)
        assert "timeout during" in gossip("lock", *flags, "-timeout=100ms", prefix, "true").err
        assert holder.communicate("input", timeout=20)[0].startswith("input")
        assert "true\n" in waiter.stdout
        holder = waiter


def test_another_limit_is_rejected(lock, gossip, prefix):
    lock("-n=2").stdout.readline()
    assert "use -n=2" in gossip("lock", "-n=3", prefix, "true").err
    assert "does not match lock use" in gossip("lock", prefix, "true").err


def test_a_signal_ends_the_group_before_the_lock_is_released(lock, gossip, prefix):
    cleanup = f'"{sys.executable}" -m agent kv get -detailed {prefix}/.lock; exit'
    holder = lock(child=f"(trap '{cleanup}' TERM; sh -c 'echo; exec sleep 60' & wait) & wait")
    holder.stdout.readline()
    (session,) = sessions(gossip, prefix)
    holder.terminate()
    assert session in holder.communicate(timeout=20)[0]
    assert holder.returncode == 0
    assert gossip("lock", "-timeout=1ms", prefix, "true").code == 0


def test_an_interrupted_waiter_destroys_its_session(lock, gossip, prefix):
    lock().stdout.readline()
    waiter = lock("-verbose")
    waiter.stderr.readline()
    waiter.send_signal(signal.SIGINT)
    assert waiter.wait(20) == 130
    assert len(sessions(gossip, prefix)) == 1


@pytest.mark.parametrize("flag", ["-n=1", "-n=2"])
def test_a_destroyed_session_ends_the_group(lock, gossip, prefix, flag):
    holder = lock(flag)
    worker = int(holder.stdout.readline())
    gossip("session", "destroy", *sessions(gossip, prefix))
    assert holder.wait(20) == 1
    assert "its session ended" in holder.stderr.read()
    assert not is_alive(worker)


async def test_the_group_ends_when_the_command_is_killed(lock):
    holder = lock(child=STUBBORN)
    worker = int(holder.stdout.readline())
    holder.kill()
    await eventually(lambda: not is_alive(worker))


@pytest.mark.parametrize("paused", ["agent", "command"])
async def test_the_group_ends_during_a_pause_longer_than_the_ttl(lock, server, paused):
    holder = lock("-ttl=2s", child=STUBBORN)
    worker = int(holder.stdout.readline())
    send = server.process.signal if paused == "agent" else holder.send_signal
    send(signal.SIGSTOP)
    try:
        await eventually(lambda: not is_alive(worker))
    finally:
        send(signal.SIGCONT)
    assert holder.wait(20) == 1
    assert "Lock lost" in holder.stderr.read()


def test_a_child_may_run_longer_than_the_ttl(gossip, prefix):
    assert gossip("lock", "-ttl=2s", prefix, "sleep 2.5") == (0, "", "")


def test_an_unset_variable_is_no_child(gossip):
    code, _, err = gossip("lock", "locks/backup", "")
    assert (code, "child command must be specified" in err) == (1, True)


@pytest.mark.parametrize(
    ("words", "name"),
    [
        (["locks/a", "./dump", "--password=secret"], "Consul lock for './dump' at 'locks/a'"),
        (["locks/a", " ./dump --password=secret"], "Consul lock for './dump' at 'locks/a'"),
        (["locks/a", "PASSWORD='a secret' ./dump"], "Consul lock at 'locks/a'"),
        (["-name=nightly -v", "locks/a", "./dump", "--password=secret"], "nightly -v"),
    ],
)
def test_the_sessions_name_has_no_argument(gossip, monkeypatch, words, name):
    names = []

    def list_sessions(_context, _lock, lease, _interrupts):
        listed = json.loads(gossip("session", "list", "-format=json").out)
        names.extend(session["Name"] for session in listed if session["ID"] == lease.id)
        return 0

    monkeypatch.setattr("agent.commands.lock._run_child", list_sessions)
    gossip("lock", *words)

    assert names == [name]


@pytest.fixture
def contender(prefix):
    """Makes a claim on a semaphore for two, with a session of its own."""
    client = Client(os.environ["CONSUL_HTTP_ADDR"])

    def make(delay="1m"):
        body = json.dumps({"Behavior": "delete", "LockDelay": delay}).encode()
        session = client.request("PUT", "/v1/session/create", {}, body=body).json()["ID"]
        return Semaphore(KvClient(client, {}), prefix, session, 2)

    return make


def test_a_lost_holder_keeps_its_slot_while_others_come_and_go(gossip, contender):
    lost, passing, second, third = (contender() for _ in range(4))
    assert lost.acquire(0)
    gossip("session", "destroy", lost.session)

    assert passing.acquire(0), "a spare slot is taken at once"
    passing.release()
    assert second.acquire(0), "a released slot is taken at once"
    assert not third.acquire(0)


def test_a_lost_holder_may_release_its_slot_early(gossip, contender):
    lost, second, third = (contender() for _ in range(3))
    assert lost.acquire(0)
    assert second.acquire(0)
    gossip("session", "destroy", lost.session)
    assert not third.acquire(0)

    lost.release()

    assert third.acquire(0)


def test_a_lost_slot_is_free_after_the_lock_delay_and_leaves_no_key(gossip, contender, prefix):
    lost, second, third = contender("100ms"), contender(), contender()
    assert lost.acquire(0)
    assert second.acquire(0)
    gossip("session", "destroy", lost.session)

    assert third.acquire(now() + 20)

    for one in (second, third):
        one.release()
        gossip("session", "destroy", one.session)
    assert gossip("kv", "get", "-recurse", prefix).out == ""


def test_a_key_that_stayed_for_a_lost_holder_refuses_no_other_limit(gossip, contender):
    lost = contender("0s")
    assert lost.acquire(0)
    gossip("session", "destroy", lost.session)

    assert replace(contender(), limit=3).acquire(0)
    with pytest.raises(ConflictError, match="limit conflict"):
        contender().acquire(0)
