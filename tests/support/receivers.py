"""A receiver of notifications on loopback."""

import asyncio
import json
import re
import time
from contextlib import asynccontextmanager

from tests.support.agents import eventually

SECRET = "T0K3N-of-the-hook"


class Hook:
    """Records what it takes. `status` gets a body and returns the status, or None to stay silent."""

    def __init__(self):
        self.host = ""
        self.bodies = []
        self.attempts = []
        self.heads = []
        self.answer = SECRET
        self.headers = ""
        self.status = lambda _body: 200

    @property
    def url(self):
        return f"http://{self.host}/hooks/{SECRET}"

    @property
    def told(self):
        return [(body["state"], body["kind"], *body["members"]) for body in self.bodies]

    async def has(self, count, within=120):
        await eventually(
            lambda: len(self.bodies) >= count, within=within, every=0.1, what=lambda: str(self.told)
        )

    async def serve(self, reader, writer):
        try:
            head = await reader.readuntil(b"\r\n\r\n")
            size = int(re.search(rb"Content-Length: (\d+)", head)[1])
            body = json.loads((await reader.readexactly(size)).decode())
            self.heads.append(head.decode())
            self.attempts.append((time.monotonic(), body))
            if (status := self.status(body)) is None:
                await reader.read()
                return
            if status == 200:
                self.bodies.append(body)
            writer.write(f"HTTP/1.1 {status} {SECRET}\r\n{self.headers}\r\n{self.answer}".encode())
        except OSError, EOFError:
            pass  # the sender was killed
        finally:
            writer.close()


@asynccontextmanager
async def hook(ip="127.0.0.1", **options):
    one = Hook()
    async with await asyncio.start_server(one.serve, ip, 0, **options) as server:
        one.host = f"{ip}:{server.sockets[0].getsockname()[1]}"
        yield one
