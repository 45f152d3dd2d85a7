"""An ASGI service whose workers share cache invalidations and agree on the owner of a job.

    uvicorn asgi_service:app --workers 3

    PUT /items/NAME    store the body, and invalidate NAME in every worker's cache
    GET /items/NAME    read through this worker's cache
    GET /status        this worker's view of the pool

Workers that do not see each other each choose an owner, so the job may run twice. A job that must
not needs a lock: see docs/leader-election.md.
"""

from __future__ import annotations

import asyncio
import base64
import errno
import json
import logging
import os
import re
import socket
import sqlite3
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any

from gossip import Cluster, Config, EventsMissed, Gap, MemberJoined, MemberStatus, UserEvent

BIND = os.environ.get("POOL_BIND", "127.0.0.1")
SEED_PORT = int(os.environ.get("POOL_SEED_PORT", "7950"))
SEEDS = os.environ.get("POOL_SEEDS", f"{BIND}:{SEED_PORT}").split(",")
KEY_FILE = os.environ.get("POOL_KEY_FILE")
KEYS = (base64.b64decode(Path(KEY_FILE).read_text()),) if KEY_FILE else ()

JOB_INTERVAL = 1.0
CACHE_TTL = 300.0
"""Seconds that an entry can stay stale if its invalidation is lost."""
MAX_CACHED = 10_000
MAX_BODY = 4096

Message = dict[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]

log = logging.getLogger(__name__)


def database(statement: str, *values: str) -> Any:
    """Run a statement and return its first value. This stands in for your database."""
    with closing(sqlite3.connect("items.db")) as connection, connection:
        connection.execute("CREATE TABLE IF NOT EXISTS items (name PRIMARY KEY, value)")
        row = connection.execute(statement, values).fetchone()
    return row and row[0]


async def start_member() -> Cluster:
    """Start a member on the seed port, or on a free port if another worker has that one."""
    # The name must be unique, and process IDs repeat in containers.
    name = f"{socket.gethostname()}-{uuid.uuid4().hex[:8]}"
    config = Config.lan(name, bind=BIND, port=SEED_PORT, keys=KEYS, label="items")
    cluster = Cluster(config)
    try:
        await cluster.start()
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise
        cluster = Cluster(config.replace(port=0))
        await cluster.start()
    return cluster


class Worker:
    """One process of the service: its member, its cache and its share of the job."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.cache: dict[str, tuple[float, str | None]] = {}
        self.invalidations = 0
        self.job_runs = 0

    async def read(self, name: str) -> Message:
        """Return an item, from the cache if possible."""
        expires_at, value = self.cache.get(name, (0.0, None))
        cached = time.monotonic() < expires_at
        if not cached:
            before = self.invalidations
            value = await asyncio.to_thread(database, "SELECT value FROM items WHERE name=?", name)
            if len(self.cache) >= MAX_CACHED:
                self.cache.clear()
            if self.invalidations == before:  # otherwise the value may be stale already
                self.cache[name] = (time.monotonic() + CACHE_TTL, value)
        return {"value": value, "cached": cached}

    async def write(self, name: str, value: str) -> None:
        """Store an item, then invalidate it here and in the other workers."""
        await asyncio.to_thread(database, "REPLACE INTO items VALUES (?, ?)", name, value)
        self.invalidate(name)
        await self.cluster.fire("invalidate", name.encode(), coalesce=False)

    def invalidate(self, name: str | None = None) -> None:
        """Drop one entry from the cache, or all."""
        self.invalidations += 1
        if name is None:
            self.cache.clear()
        else:
            self.cache.pop(name, None)

    async def follow_events(self) -> None:
        """Apply invalidations, and drop the whole cache when some may have been missed."""
        async with self.cluster.subscribe(kinds=(UserEvent, EventsMissed, MemberJoined)) as events:
            async for event in events:
                match event:
                    case UserEvent(name="invalidate", payload=payload):
                        self.invalidate(payload.decode(errors="replace"))
                    case Gap() | EventsMissed() | MemberJoined():
                        self.invalidate()

    def status(self) -> Message:
        """Return the live workers and the owner of the job, which is the first by name."""
        alive = sorted(m.name for m in self.cluster.members() if m.status is MemberStatus.ALIVE)
        return {
            "members": alive,
            "owner": min(alive, default=None),
            "port": self.cluster.local_address[1],
            "pid": os.getpid(),
            "job_runs": self.job_runs,
        }

    async def join_and_run_job(self) -> None:
        """Join the pool, then run the job at intervals while this worker is its owner."""
        await self.cluster.retry_join(SEEDS)  # the cluster goes on trying the seeds afterwards
        while True:
            await asyncio.sleep(JOB_INTERVAL)
            if self.status()["owner"] == self.cluster.config.name:
                try:
                    await asyncio.to_thread(database, "PRAGMA optimize")  # your job goes here
                except sqlite3.Error:
                    log.exception("the job failed")
                self.job_runs += 1


@asynccontextmanager
async def running_worker() -> AsyncIterator[Worker]:
    """Run a worker. With Starlette or FastAPI, enter this in your ``lifespan`` function."""
    cluster = await start_member()
    worker = Worker(cluster)
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [
                group.create_task(worker.follow_events()),
                group.create_task(worker.join_and_run_job()),
            ]
            yield worker
            for task in tasks:
                task.cancel()
        await cluster.leave()  # the job moves at once, instead of after a failure is detected
    finally:
        await cluster.close()


async def answer(worker: Worker, scope: Message, receive: Receive) -> tuple[int, Message]:
    """Return the status and the JSON body for a request."""
    item = re.fullmatch(r"/items/([\w-]{1,64})", scope["path"], re.ASCII)
    if scope["path"] == "/status":
        return 200, worker.status()
    if item and scope["method"] == "GET":
        return 200, await worker.read(item[1])
    if item and scope["method"] == "PUT":
        body, more = b"", True
        while more:
            message = await receive()
            body, more = body + message.get("body", b""), message.get("more_body", False)
            if len(body) > MAX_BODY or message["type"] == "http.disconnect":
                return 400, {"error": f"the body is incomplete or longer than {MAX_BODY} bytes"}
        await worker.write(item[1], body.decode(errors="replace"))
        return 200, {}
    return 404, {"error": "not found"}


async def app(scope: Message, receive: Receive, send: Send) -> None:
    """Serve the lifespan and the requests of one process."""
    if scope["type"] == "lifespan":
        await receive()
        try:
            async with running_worker() as scope["state"]["worker"]:
                await send({"type": "lifespan.startup.complete"})
                await receive()
        except Exception as error:
            # Otherwise uvicorn assumes that lifespans are not supported, and serves without a pool.
            phase = "shutdown" if "worker" in scope["state"] else "startup"
            await send({"type": f"lifespan.{phase}.failed", "message": repr(error)})
            raise
        await send({"type": "lifespan.shutdown.complete"})
    elif scope["type"] == "http":
        worker = scope["state"]["worker"]
        status, fields = await answer(worker, scope, receive)
        body = json.dumps({"worker": worker.cluster.config.name, **fields}).encode()
        headers = [(b"content-type", b"application/json"), (b"content-length", b"%d" % len(body))]
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": body})
