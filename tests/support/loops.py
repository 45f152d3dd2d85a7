"""Chooses the event loop of each coroutine test.

In folders whose conftest imports `pytest_asyncio_loop_factories`, a test with the marker `both_loops`
runs on asyncio and uvloop. The loops differ in sockets, TLS, cancellation and stops.
In any folder, a test with the marker `virtual_time` runs in virtual time instead.
"""

import asyncio
import threading
import time
from types import SimpleNamespace

import pytest
import uvloop

from agent import clock
from simulations.virtual import VirtualLoop
from simulations.virtual.wires import Wires


def pytest_asyncio_loop_factories(item):
    if item.get_closest_marker("both_loops"):
        return {"asyncio": asyncio.new_event_loop, "uvloop": uvloop.new_event_loop}
    return {"asyncio": asyncio.new_event_loop}


class _FreshPorts(Wires):
    def is_free(self, address, kind=None):
        """Never choose a port twice: tests start a stopped agent again on its old one."""
        return super().is_free(address, kind) and (kind is not None or address not in self.used)


def _refuse_thread(thread):
    pytest.fail(f"virtual time would not wait for the thread {thread.name}")


class LoopbackLoop(VirtualLoop):
    """Virtual time for tests that use loopback. It refuses real sockets there, and threads."""

    def __init__(self):
        super().__init__()
        self.wires = _FreshPorts(self)
        self.here().ip = "127.0.0.1"

    def run_forever(self):
        """The agent compares the loop's times with its monotonic clocks, so they must agree."""
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(time, "monotonic", self.time)
            patch.setattr(clock, "time", SimpleNamespace(clock_gettime=lambda _: self.time()))
            patch.setattr(threading.Thread, "start", _refuse_thread)
            super().run_forever()


class _VirtualTime:
    def pytest_asyncio_loop_factories(self):
        return {"virtual": LoopbackLoop}


@pytest.hookimpl(wrapper=True)
def pytest_generate_tests(metafunc):
    """Offer the loop to marked tests only. A hook for all would restart the fixtures of modules."""
    if metafunc.definition.get_closest_marker("virtual_time") is None:
        return (yield)
    plugins, plugin = metafunc.config.pluginmanager, _VirtualTime()
    plugins.register(plugin)
    try:
        return (yield)
    finally:
        plugins.unregister(plugin)
