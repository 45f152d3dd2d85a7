"""The nursery: a program that imports the agent once, then forks a child for each request.

Its owner (`simulations.local.forking`) sends requests to standard input, a Unix socket. Each
request brings a channel, which carries the remaining messages::

    owner   -> nursery   a count, with descriptors: channel, log, working directory, optional namespace
    child   -> owner     "pid N", once it leads its own session
    owner   -> child     JSON: the module with its arguments, and the environment
    nursery -> owner     the exit status

The nursery has no threads and no event loop, so forking is safe. It exits when its input is closed
and its children have ended. If the owner dies, Linux kills the nursery and then the children.
"""

import json
import os
import runpy
import select
import signal
import socket
import sys
from contextlib import suppress
from importlib import import_module

from simulations.local.child import prepare_child

PRELOADED = (
    *("agent.cli", "agent.commands.agent", "agent.daemon.run", "pkgutil", "uvloop"),
    *("agent.forward.post", "agent.check_runners.probes", "agent.monitoring.feed"),
    "agent.http.forward_listener",
)
"""Includes what an agent loads at first use: here it is loaded once, and shared."""
MAX_MESSAGE = 1 << 20


def serve() -> list[int]:
    """Fork on request. Return only in a child, with the descriptors of its request."""
    channels: dict[int, int] = {}  # by pid
    woken, wake = os.pipe2(os.O_NONBLOCK)
    signal.set_wakeup_fd(wake)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    with socket.socket(fileno=os.dup(0)) as requests:
        while True:
            if woken in select.select([requests.fileno(), woken], [], [])[0]:
                os.read(woken, 4096)
                report_exits(channels, os.WNOHANG)
                continue
            message, files, _, _ = socket.recv_fds(requests, 1, 4)
            if not message:
                report_exits(channels, 0)
                sys.exit()
            # Without descriptors or processes to spare, only this request fails.
            with suppress(OSError):
                if len(files) == message[0]:
                    if not (pid := os.fork()):
                        break
                    channels[pid] = files.pop(0)
            for file in files:
                os.close(file)
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    for file in (woken, wake, *channels.values()):
        os.close(file)
    return files


def report_exits(channels: dict[int, int], options: int) -> None:
    """Reap children and send their exit status. `options` are those of `os.waitpid`."""
    while channels:
        pid, status = os.waitpid(-1, options)
        if not pid:
            return
        with suppress(ConnectionError):  # the owner cancelled the start
            os.write(channels[pid], b"%d" % os.waitstatus_to_exitcode(status))
        os.close(channels.pop(pid))


def run_child(nursery: int, files: list[int]) -> None:
    """Run the requested module as ``python -m`` would."""
    channel, log, folder, *namespace = files
    os.setsid()
    prepare_child(nursery, *namespace)
    os.fchdir(folder)
    # If the owner has cancelled the start, one of the next two lines ends this process.
    os.write(channel, b"pid %d" % os.getpid())
    sys.argv, environment = json.loads(os.read(channel, MAX_MESSAGE))
    os.environ.clear()
    os.environ.update(environment)
    null = os.open(os.devnull, os.O_RDONLY)
    for stream, file in enumerate((null, log, log)):
        os.dup2(file, stream)
    for file in (null, *files):
        os.close(file)
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)


def main() -> None:
    """Serve the owner, whose pid is the only argument."""
    prepare_child(int(sys.argv[1]))
    # `load` exempts modules from garbage collection, which keeps their pages shared after a fork.
    load = import_module("agent.process.loading").load
    for name in PRELOADED:
        with suppress(ImportError):  # a child that needs the module logs the error
            load(name)
    with suppress(ImportError):
        for name in load("agent.http.api.routes").MODULES:
            load(f"agent.http.api.{name}")
    nursery = os.getpid()
    run_child(nursery, serve())


if __name__ == "__main__":
    main()
