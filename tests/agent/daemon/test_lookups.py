"""The lookups of the agent's event loop."""

import asyncio
import socket
import subprocess
import sys
import threading
from types import SimpleNamespace

import pytest
import uvloop

from agent.daemon.lookups import own_lookups
from agent.net.names import THREADS

WITHOUT_THREADS = """
import asyncio, pathlib, resource, socket, sys, threading, uvloop
from agent.daemon.lookups import own_lookups

async def main():
    loop = asyncio.get_running_loop()
    # No room for a thread's stack. Unlike the limit of processes, this also applies to root.
    threading.stack_size(8 << 20)
    size = int(pathlib.Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    soft, hard = resource.getrlimit(resource.RLIMIT_AS)
    resource.setrlimit(resource.RLIMIT_AS, (size + (6 << 20), hard))

    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as sock:
        sock.setblocking(False)
        await loop.sock_connect(sock, server.getsockname())
    print(await loop.getnameinfo(("::1", 80), socket.NI_NUMERICHOST | socket.NI_NUMERICSERV))
    try:
        await loop.getaddrinfo("localhost", 80)
    except OSError as error:
        print(error.strerror)

    resource.setrlimit(resource.RLIMIT_AS, (soft, hard))
    print((await loop.getaddrinfo("localhost", 80))[0][4][1])

with asyncio.Runner(loop_factory=sys.modules[sys.argv[1]].new_event_loop) as runner:
    with own_lookups(runner.get_loop()):
        runner.run(main())
"""


@pytest.fixture(params=[asyncio, uvloop], ids=["asyncio", "uvloop"])
def runner(request):
    with (
        asyncio.Runner(loop_factory=request.param.new_event_loop) as made,
        own_lookups(made.get_loop()),
    ):
        yield made


@pytest.fixture
def resolver(monkeypatch):
    """Only "listed" has an address. Other names are noted in `asked`, and get no answer."""
    real = socket.getaddrinfo
    fake = SimpleNamespace(asked=[], gives_up=threading.Event())

    def getaddrinfo(host, *args, flags=0):
        if flags & socket.AI_NUMERICHOST:
            return real(host, *args, flags=flags)
        if host == "listed":
            return real("127.0.0.1", *args)
        fake.asked.append(host)
        fake.gives_up.wait()
        raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    yield fake
    fake.gives_up.set()


async def give_up_on(host):
    lookup = asyncio.create_task(asyncio.get_running_loop().getaddrinfo(host, 80))
    await asyncio.sleep(0)  # it starts
    lookup.cancel()
    await asyncio.wait([lookup])


def addresses_of(runner, host):
    found = runner.run(asyncio.wait_for(runner.get_loop().getaddrinfo(host, 80), 10))
    return {info[4] for info in found}


@pytest.mark.parametrize("host", [None, "127.0.0.1", b"127.0.0.1", "::1", "localhost"])
def test_results_equal_those_of_the_system(runner, host):
    for hints in ({}, {"type": socket.SOCK_DGRAM, "flags": socket.AI_PASSIVE}):
        found = runner.run(runner.get_loop().getaddrinfo(host, 80, **hints))
        assert found == socket.getaddrinfo(host, 80, **hints)


def test_retries_of_a_silent_name_leave_threads_for_other_names(runner, resolver):
    for _ in range(2 * THREADS):
        runner.run(give_up_on("silent"))
    assert addresses_of(runner, "listed") == {("127.0.0.1", 80)}
    assert len(resolver.asked) <= 2


@pytest.mark.usefixtures("resolver")
def test_addresses_and_other_jobs_pass_any_number_of_silent_names(runner):
    for number in range(2 * THREADS):
        runner.run(give_up_on(f"silent{number}"))
    assert addresses_of(runner, "127.0.0.1") == {("127.0.0.1", 80)}
    assert runner.run(asyncio.wait_for(asyncio.to_thread(str, 1), 10)) == "1"


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_a_lack_of_threads_fails_only_the_lookups_of_names(loop):
    command = [sys.executable, "-c", WITHOUT_THREADS, loop]
    done = subprocess.run(command, capture_output=True, text=True, timeout=20, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.splitlines() == ["('::1', '80')", "can't start new thread", "80"]
