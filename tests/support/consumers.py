"""An application that uses a consumer of an agent in virtual time."""

import asyncio
import json
from base64 import b64decode

WEB = {"tags": {"app": "web"}}


def shown(page):
    """Return the payload of each event of a page, and the kind and count of any other entry."""
    return [
        b64decode(entry["Payload"] or "").decode()
        if entry["Kind"] == "event"
        else (entry["Kind"], entry["Count"])
        for entry in page["Entries"]
    ]


class Application:
    """The client of the consumer `name` at a machine. `failing` has the payloads that it rejects."""

    def __init__(self, machines, machine="a", name="shop"):
        self.machines = machines
        self.machine = machine
        self.name = name
        self.failing = set()
        self.got = []
        self._task = None

    def ask(self, method, target, body=b"", *, status=200):
        found, text = self.machines.request(self.machine, method, f"/v1/{target}", body)
        assert found == status, text
        return json.loads(text) if text[:1] in {b"{", b"["} else text.decode()

    def create(self, query="name=drop", **options):
        return self.ask("PUT", f"event/consumer/{self.name}?{query}", **options)

    def delete(self):
        self.ask("DELETE", f"event/consumer/{self.name}")

    def page(self, query=""):
        return self.ask("GET", f"event/feed?consumer={self.name}&{query}")

    def waiting(self):
        return shown(self.page())

    def ack(self, cursor=None, *, failed=None, **options):
        """Acknowledge up to a cursor, or all that waits. `failed` is a reason."""
        target = f"event/ack/{self.name}?cursor={cursor or self.page()['Cursor']}"
        if failed is None:
            return self.ask("PUT", target, **options)
        return self.ask("PUT", f"{target}&failed", failed.encode(), **options)

    def listed(self):
        return next(one for one in self.ask("GET", "event/consumers") if one["Name"] == self.name)

    def run(self, seconds=0.0):
        """From now on, work on each event for some seconds, and then acknowledge it."""

        async def start():
            self._task = asyncio.create_task(self._keep_working(seconds))

        self.machines.run(start())

    def stop(self):
        if self._task is not None:
            self._task.cancel()
            self.machines.wait(0)

    async def _keep_working(self, seconds):
        request = self.machines.fleet.request
        while True:
            target = f"/v1/event/feed?consumer={self.name}&limit=1&wait=1m"
            status, body = await request(self.machine, "GET", target)
            if status != 200:
                await asyncio.sleep(1)
                continue
            page = json.loads(body)
            for payload in shown(page):
                self.got.append(payload)
                await asyncio.sleep(seconds)
                target = f"/v1/event/ack/{self.name}?cursor={page['Cursor']}"
                target += "&failed" if payload in self.failing else ""
                await request(self.machine, "PUT", target, b"out of stock")
