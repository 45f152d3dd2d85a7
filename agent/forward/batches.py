"""Forwards the small writes of one turn of the event loop in a single request.

A batch is an ordinary forwarded request whose body lists other requests. It is sealed, protected
against replay and given its token like any other. The server checks and answers each write on its
own. An older server refuses the unknown path, and then gets the writes one by one.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, NamedTuple

from agent.config.blocks import MAX_BODY
from agent.forward.messages import (
    BATCH_PATH,
    MAX_BATCH,
    Answer,
    Request,
    decode_answer,
    decode_batch,
    encode_batch,
    encode_request,
)
from agent.forward.trust import without_token
from gossip.errors import WireError

if TYPE_CHECKING:
    from agent.forward.forwarder import Forwarder

__all__ = ["Batcher", "Lane"]

MAX_WRITE = MAX_BODY // MAX_BATCH // 2
"""Bytes of one encoded write. A full batch stays well within the limit of a body."""
RETRY_INTERVAL = 60.0
"""Seconds without batches after a server has refused one."""


class Lane(NamedTuple):
    """The arguments of `Forwarder.request` that all writes of a batch share."""

    server: str
    token: str
    hops: int


class Batcher:
    """Collects writes for the leader of our datacenter."""

    def __init__(self, forwarder: Forwarder) -> None:
        self._forwarder = forwarder
        self._open: dict[Lane, tuple[list[bytes], asyncio.Task[list[Answer]]]] = {}
        self._retry_at = 0.0

    async def offer(
        self, lane: Lane, method: str, target: str, body: bytes, deadline: float
    ) -> Answer | None:
        """Return the answer to a client's write, or None if the caller has to send it alone.

        Raises:
            GossipError: as `Forwarder.request` does.
        """
        write = encode_request(Request(method, without_token(target), {}, body, lane.hops + 1))
        if len(write) > MAX_WRITE or asyncio.get_running_loop().time() < self._retry_at:
            return None
        if lane not in self._open or len(self._open[lane][0]) == MAX_BATCH:
            writes: list[bytes] = []
            self._open[lane] = writes, asyncio.create_task(self._send(lane, writes, deadline))
        writes, sending = self._open[lane]
        position = len(writes)
        writes.append(write)
        answers = await asyncio.shield(sending)
        return answers[position] if answers else None

    async def _send(self, lane: Lane, writes: list[bytes], deadline: float) -> list[Answer]:
        """Return all answers, or none if certainly no write was processed."""
        self._open.pop(lane, None)
        if len(writes) == 1:
            return []
        dc, body = self._forwarder.servers.datacenter, encode_batch(writes)
        reply = await self._forwarder.request(
            dc, "POST", BATCH_PATH, body, deadline=deadline, leader=True, **lane._asdict()
        )
        if reply.status in {403, 404}:  # 403: an older server blocks a prefix of the path
            self._retry_at = asyncio.get_running_loop().time() + RETRY_INTERVAL
            return []
        received = map(decode_answer, decode_batch(reply.body))
        answers = [one for one in received if isinstance(one, Answer)]
        if len(answers) != len(writes):
            raise WireError(f"{len(answers)} answers to {len(writes)} writes", layer="forward")
        self._forwarder.stats["sent"] += len(writes) - 1
        return answers
