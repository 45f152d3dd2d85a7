"""Agents on virtual machines, and the real ``gossip`` command at each of them.

All calls block, as in a user's script. Virtual time passes only within them.
"""

import asyncio
import io
import json
import shlex
from collections import defaultdict
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from functools import partial
from http.client import HTTPMessage
from unittest.mock import patch
from urllib.parse import urlencode

from agent.cli import main
from agent.commands.support.client import Client, Response, refusal
from agent.config.blocks import GossipTuning, Ports
from simulations.local.agent import STATUS
from tests.agent.datacenters.sites import Sites
from tests.agent.deployments.story import new_fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import Record

SERVER = {"server": True, "bootstrap": True, "ports": Ports(serf_wan=8302, server=8300)}
WEB = {"tags": {"app": "web"}, "event_handlers": ("latest:deploy=true",)}
GRACE = {"gossip_lan": GossipTuning(silence_grace=600.0)}


@contextmanager
def new_machines():
    record = Record(Plan(1, (), (), expects_back=False))
    with new_fleet(record) as fleet, asyncio.Runner(loop_factory=lambda: fleet.loop) as runner:
        fleet.tuning.clear()  # users have the default timings
        fleet.has_full_servers = True
        machines = Machines(fleet, runner)
        with patch("agent.watches.script.run_program", machines.handle):
            machines.run(fleet.listen())
            try:
                yield machines
            finally:
                machines.run(fleet.close())
    assert not record.errors


class Machines(Sites):
    """Each has its own address and data directory. `ran` has the payloads that its handler got."""

    def __init__(self, fleet, runner):
        super().__init__(fleet, runner)
        self.ran = defaultdict(list)
        self.on_run = lambda name, payload: self.ran[name].append(payload)

    def ip(self, name):
        return self.fleet.loop.machine_called(name).ip

    def data_dir(self, name):
        return self.fleet.disks.folder(name)

    def start(self, name, *, join=None, **settings):
        """Start an agent with just these settings, and wait until it has joined the one named."""
        self.fleet.own_settings[name] = settings | {
            "bind_addr": "0.0.0.0",  # aiohttp would bind a real socket to any other
            "advertise_addr": self.ip(name),
            "retry_join": (self.ip(join),) if join else (),
        }
        self.run(self.fleet.start(name))
        if join:
            self.until(lambda: self.members(name).get(join) == "alive")
            self.until(lambda: self.members(join).get(name) == "alive")

    def stop(self, name):
        self.run(self.fleet.stop(name))

    def kill(self, name):
        self.run(self.fleet.kill(name))

    def pause(self, name):
        self.fleet.loop.machines[name].pause()

    def resume(self, name):
        self.fleet.loop.machines[name].resume()

    def wait(self, seconds):
        self.run(asyncio.sleep(seconds))

    def until(self, condition, *, within=30):
        deadline = self.fleet.now + within
        while not condition():
            assert self.fleet.now < deadline, f"not within {within} virtual seconds"
            self.wait(0.5)

    def get(self, name, target):
        status, body = self.request(name, "GET", target)
        assert status == 200, body
        return json.loads(body)

    def put(self, name, target, data):
        status, body = self.request(name, "PUT", target, json.dumps(data).encode())
        assert status == 200, body

    def members(self, name):
        return {one["Name"]: STATUS[one["Status"]] for one in self.get(name, "/v1/agent/members")}

    def gossip(self, name, command, *, status=0):
        """Run a command at a machine, check its exit status, and return its output."""
        output = io.StringIO()
        with (
            patch.object(Client, "request", staticmethod(partial(self._answer, name))),
            patch.object(Client, "lines", side_effect=AssertionError("streams are not simulated")),
            patch("time.sleep", self.wait),
            redirect_stdout(output),
            redirect_stderr(output),
        ):
            found = main(shlex.split(command))
        assert found == status, f"gossip {command} exits with {found}:\n{output.getvalue()}"
        return output.getvalue()

    def _answer(self, name, method, path, query=None, *, body=None, accept=200, **_):
        query = dict(query or {})
        query.pop("progress", None)  # an event's result then comes in one piece
        target = f"{path}?{urlencode(query, doseq=True)}"
        status, data = self.request(name, method, target, body or b"")
        if status not in {200, accept}:
            raise refusal(status, data)
        return Response(name, HTTPMessage(), data)
