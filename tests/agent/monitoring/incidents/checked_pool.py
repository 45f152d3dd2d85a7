"""Whole agents with ``report_checks``, for the stories that the fixture `play` runs."""

import asyncio
import json

from agent.model.fail_tag import FAIL_TAG

DELAY = 30
TOLD = DELAY + 25
"""Seconds from a failure or a repair by which its message has come."""


class Pool:
    """Agents whose applications have TTL checks, which a story sets."""

    def __init__(self, fleet):
        self.fleet = fleet

    async def put(self, name, path, body=None):
        data = json.dumps(body).encode() if body else b""
        status, text = await self.fleet.request(name, "PUT", f"/v1/agent/{path}", data)
        assert status == 200, text

    async def get(self, name, path):
        status, text = await self.fleet.request(name, "GET", f"/v1/agent/{path}")
        assert status == 200, text
        return json.loads(text)

    async def add(self, name, check="web", status="passing"):
        await self.put(name, "check/register", {"Name": check, "TTL": "10h", "Status": status})

    async def fail(self, *names, check="web"):
        for name in names:
            await self.put(name, f"check/fail/{check}?note=SECRET")

    async def repair(self, *names, check="web"):
        for name in names:
            await self.put(name, f"check/pass/{check}")

    async def told(self, seconds=TOLD):
        """Wait, and return the new messages of this kind: state or ending, and the members."""
        await asyncio.sleep(seconds)
        self.last = [one for one in self.fleet.inbox if one.kind == "unhealthy"]
        self.fleet.inbox = []
        return [" ".join((one.ending or one.state, *one.members)) for one in self.last]

    async def history(self, name):
        _, text = await self.fleet.request(name, "GET", "/v1/agent/history")
        return [one for one in json.loads(text)["Entries"] if one["Kind"] == "unhealthy"]

    def tag(self, name):
        return self.fleet.monitor(name).agent.cluster.local_member().tags.get(FAIL_TAG)
