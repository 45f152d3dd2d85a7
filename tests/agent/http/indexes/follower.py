"""A client that always has one blocking read open."""

import asyncio
from typing import NamedTuple


class Seen(NamedTuple):
    """What a client learns from one answer."""

    index: int
    content: tuple[int, bytes]


async def read(server, target):
    answer = await server.http.ask(target)
    assert answer.status in {200, 404}, f"{target} gives {answer.status}: {answer.body}"
    return Seen(int(answer.headers["X-Consul-Index"]), (answer.status, answer.body))


class Follower:
    """Blocks on its last index. Like Prometheus, it ignores an answer that has the same index."""

    def __init__(self, server, target, seen):
        self.seen = seen
        self.task = asyncio.create_task(self._follow(server, target))

    async def _follow(self, server, target):
        while True:
            seen = await read(server, f"{target}index={self.seen.index}&wait=10m")
            if seen.index != self.seen.index:
                self.seen = seen
