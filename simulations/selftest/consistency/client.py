"""Requests to random servers, and what each response promises."""

import base64
import time
from collections import Counter, defaultdict
from typing import Any, NamedTuple
lazy import random
lazy from collections.abc import Sequence

from simulations.local.wait import eventually
from simulations.selftest.consistency.testbed import PATIENCE
lazy from simulations.local.agent import LocalAgent
lazy from simulations.selftest.consistency.register import Outcome

__all__ = ["Client", "Reply", "outcome_of"]

TIMEOUTS = (1.0, 1.0, 1.0, 20.0)
"""Short ones keep workers going past a paused server. Long ones get its late responses."""


class Reply(NamedTuple):
    """The result of a request, with monotonic times."""

    server: str
    start: float
    end: float
    outcome: Outcome
    data: Any
    consul_index: int

    @property
    def entry(self) -> dict[str, Any]:
        """The key that was read, with its value decoded. A missing key has empty fields."""
        found: dict[str, Any] = self.data[0] if self.data else {"ModifyIndex": 0, "LockIndex": 0}
        return found | {"Value": base64.b64decode(found.get("Value") or "").decode()}


def outcome_of(method: str, status: int, body: bytes) -> Outcome:
    """Classify a response. Only two errors promise that nothing was written."""
    if status == 200 or (method, status) == ("GET", 404):
        return "false" if body.strip() == b"false" else "ok"
    is_refused = status == 429 or (status, body) == (500, b"No cluster leader")
    return "refused" if is_refused else "unknown"


class Client:
    """Sends each request once, on its own connection. `counts` has the outcomes of each kind."""

    def __init__(self, servers: Sequence[LocalAgent], rng: random.Random) -> None:
        self.counts = defaultdict[str, Counter[str]](Counter)
        self._servers = servers
        self._random = rng

    async def send(self, kind: str, method: str, path: str, body: str = "") -> Reply:
        """Send a request to a random server."""
        server, within = self._random.choice(self._servers), self._random.choice(TIMEOUTS)
        start, data, index = time.monotonic(), None, 0
        outcome: Outcome = "unknown"
        try:
            response = await server.call(
                method, f"/v1/{path}", body.encode(), within=within, check=False
            )
        except ConnectionRefusedError:
            self.counts[kind]["unsent"] += 1
            return Reply(server.name, start, time.monotonic(), "refused", None, 0)
        except OSError:
            pass
        else:
            outcome = outcome_of(method, response.status, response.body)
            data = response.json() if response.status == 200 else None
            index = response.index
        self.counts[kind][outcome] += 1
        return Reply(server.name, start, time.monotonic(), outcome, data, index)

    async def insist(self, method: str, path: str) -> Reply:
        """Repeat a request until it succeeds."""

        async def attempt() -> list[Reply]:
            reply = await self.send("audit", method, path)
            return [reply] if reply.outcome == "ok" else []

        replies: list[Reply] = await eventually(
            attempt, within=PATIENCE, what=f"{method} {path}", every=0.2
        )
        return replies[0]
