"""An agent that serves the real page over invented members, for pools too large to start."""

import asyncio
import json
import random
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta

from agent.http.access import OPEN
from agent.http.api import ui
from agent.http.api.stream import OVERVIEW_HEARTBEAT_INTERVAL
from agent.http.endpoint import Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.routing import Router
from tests.support.agents import running

PLACES = {"ams": (0, 0), "nyc": (0.08, 0), "sto": (0, 0.03)}


def ago(seconds):
    return (datetime.now(UTC) - timedelta(seconds=seconds)).isoformat(timespec="milliseconds")


class StagedPool:
    """Members web-0, web-1, ... in three places, as web-0 sees them."""

    def __init__(self, url, size):
        self.url = url
        self.heartbeat = OVERVIEW_HEARTBEAT_INTERVAL  # with None, a new stream has no comments
        self.rows, self.coordinates, self.changes, self.streams = {}, {}, [], []
        self.entries, self.events, self.events_since = [], [], ""
        self.history_calls, self.history_status = 0, 200
        self.overview = {
            "Node": "web-0",
            "Datacenter": "dc1",
            "Pools": ["lan"],
            "State": "well",
            "Headline": f"All {size:,} members are alive",
            "Problems": [],
            "Checks": [],
            "Flapping": [],
            "Expected": [],
            "Rollouts": [],
            "Parts": [],
            "Health": {"Score": 0, "Stalls": 0, "Queued": 0, "Encrypted": True},
            "Started": ago(3600),
        }
        for number in range(size):
            self.add(f"web-{number}")

    def add(self, name, **tags):
        number = len(self.rows)
        zone, dice = list(PLACES)[number % 3], random.Random(number)
        self.rows[name] = {
            "Name": name,
            "Addr": f"10.0.{number // 250}.{number % 250 + 1}",
            "Port": 8301,
            "Tags": {"zone": zone, "build": "0.1.0:x"} | tags,
            "State": "none",
            "Path": "direct",
        }
        vector = [dice.gauss(value, 0.003) for value in (0, 0, 0, *PLACES[zone], 0, 0, 0)]
        self.coordinates[name] = {"Vec": vector, "RTT": sum(PLACES[zone]) + 0.001}
        self.change(name, "alive")

    def change(self, name, after, *accusers, **more):
        row = self.rows[name]
        change = {
            "Index": str(len(self.changes)),
            "Time": ago(0),
            "Since": ago(0),
            "Member": name,
            "Before": row["State"],
            "After": after,
            "Accusers": accusers,
            "Text": f"{name} is {after}.",
            **more,
        }
        row |= {"State": after, "Change": change}
        self.changes.append(change)
        self.send("change", {"Member": row, "Change": change})

    def record(self, kind, members, start, seconds, text, **more):
        """Add a history entry that began `start` seconds ago. It is open if `seconds` is None."""
        entry = {
            "ID": f"id-{len(self.entries)}",
            "Kind": kind,
            "Incident": kind not in ("joined", "left", "restarted", "not seen"),
            "Pool": "lan",
            "Members": members,
            "Start": ago(start),
            "End": None if seconds is None else ago(start - seconds),
            "Text": text,
            "Reason": "",
            "Next": "",
        }
        self.entries.append(entry | more)

    def mark(self, name, start):
        self.events.append({"Name": name, "Time": ago(start), "Count": 1})

    def history(self, since):
        self.history_calls += 1
        if self.history_status != 200:
            raise HttpError(self.history_status, "Not for you")
        start = ago(int(since.removesuffix("h")) * 3600)
        entries = [entry for entry in self.entries if (entry["End"] or start) >= start]
        return {
            "Node": "web-0",
            "Now": ago(0),
            "Since": start,
            "Entries": sorted(entries, key=lambda entry: entry["Start"]),
            "Events": [event for event in self.events if event["Time"] >= start],
            "EventsSince": max(start, self.events_since),
        }

    def send(self, kind, data):
        for queue in self.streams:
            queue.put_nowait((kind, data))

    async def lines(self):
        queue = asyncio.Queue()
        queue.put_nowait(("overview", self.overview))
        queue.put_nowait(("members", list(self.rows.values())))
        self.streams.append(queue)
        try:
            while True:
                try:
                    async with asyncio.timeout(self.heartbeat):
                        kind, data = await queue.get()
                except TimeoutError:
                    yield ": idle\n"
                else:
                    yield f"event: {kind}\ndata: {json.dumps(data)}\n"
        finally:
            self.streams.remove(queue)

    async def answer(self, call):
        if call.rest == "agent/stream":
            return Reply(lines=self.lines())
        if call.rest == "agent/history":
            return Reply(self.history(call.get("since")))
        if call.rest.endswith("/explain"):
            return Reply({"Notes": ["The accusers were asked."] if call.has("ask") else []})
        answers = {
            "agent/overview": self.overview | {"Coordinates": self.coordinates},
            "agent/changes": self.changes,
        } | {f"agent/members/{name}/history": [row["Change"]] for name, row in self.rows.items()}
        return Reply(answers.get(call.rest, []))


@asynccontextmanager
async def staged(size):
    async with running() as agent:
        pool = StagedPool(f"http://127.0.0.1:{agent.port}/ui/", size)
        routes = [*ui.routes(), Route("/v1/", Methods.READ, pool.answer, OPEN)]
        agent.http.dispatcher.router = Router(routes)
        yield pool
