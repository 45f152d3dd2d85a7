"""Web servers in virtual time, with a ``deploy`` handler whose effects a test chooses."""

import json
import re
from collections import defaultdict
from contextlib import contextmanager
from unittest.mock import patch

from tests.agent.released.machines import new_machines

ID = "7b0e5c52-1d0a-4f6b-9c33-2f4d8e1a6b90"
OTHER_ID = "22222222-2222-4222-8222-222222222222"
ROLL = "event -where=app=web -batch=1"


@contextmanager
def new_web_servers():
    with new_machines() as machines:
        servers = WebServers(machines)
        with patch("agent.watches.script.run_program", lambda *_, **rest: servers.handle(**rest)):
            yield servers


def printed(output, purpose):
    """Return the command that a rollout has printed after "To PURPOSE:", without its first word."""
    return re.search(rf"^To {purpose}: gossip (.*)$", output, re.MULTILINE)[1]


class WebServers:
    """`failing` has the machines whose handler fails, and `scripts` the coroutine function that it runs."""

    def __init__(self, machines):
        self.machines = machines
        self.ran = machines.ran
        self.failing = set()
        self.scripts = defaultdict(lambda: None)
        self._settings = {}

    async def handle(self, **arguments):
        await self.machines.handle(**arguments)
        name = self.machines.fleet.loop.here().name
        if script := self.scripts[name]:
            await script(name)
        return 3 if name in self.failing else 0

    def start(self, *names, kind="latest", **settings):
        """Start machines that join the first one."""
        for name in names:
            first = next(iter(self._settings), None)
            usual = {"tags": {"app": "web"}, "event_handlers": (f"{kind}:deploy=true",)}
            self._settings[name] = usual | {"join": first} | settings
            self.machines.start(name, **self._settings[name])
        self.machines.wait(5)

    def restart(self, name):
        if name in self.machines.fleet.running:
            self.machines.stop(name)
        self.machines.start(name, **self._settings[name])
        self.machines.wait(5)

    def gossip(self, command, *, status=0, at="web-1"):
        return self.machines.gossip(at, command, status=status)

    def fire(self, query, payload="v1", *, at="web-1"):
        """Fire ``deploy`` over HTTP, and return the status and the text of the answer."""
        status, body = self.machines.request(
            at, "PUT", f"/v1/event/fire/deploy?{query}", payload.encode()
        )
        return status, body.decode()

    def has_run(self, payload):
        self.machines.wait(5)
        return {name for name, payloads in self.ran.items() if payload in payloads}

    def retained(self, at="web-1"):
        return self.machines.gossip(at, "events -retained").split()[-1]

    async def put(self, name, path, data=None):
        """Send a request to the machine's own agent, as its application does."""
        body = json.dumps(data).encode() if data else b""
        status, text = await self.machines.fleet.request(name, "PUT", f"/v1/agent/{path}", body)
        assert status == 200, text

    async def register(self, name, service="web", **more):
        check = {"Args": ["true"], "Interval": "2s", "Status": "passing"}
        await self.put(name, "service/register", {"Name": service, "Check": check} | more)

    async def deregister(self, name, service="web"):
        await self.put(name, f"service/deregister/{service}")
