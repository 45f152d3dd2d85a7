"""Keeps a slow request to fire from looking idle. A proxy would end it, or repeat it elsewhere.

The agent may wait for its first join, or for another datacenter. If the client agrees, the response
then begins with status 200 and empty lines. An error follows as ``{"Status": …, "Error": …}``.
"""

import asyncio
import json
from contextlib import aclosing, suppress
lazy from collections.abc import AsyncGenerator, Awaitable, Mapping

from aiohttp.web_response import StreamResponse
lazy from aiohttp.web_request import BaseRequest

lazy from agent.forward.messages import Answer

__all__ = ["HEADER", "STREAM_HEADERS", "kept_alive"]

HEADER = "X-Gossip-Keep-Alive"
"""With this header the client agrees. Unlike a parameter, it is not forwarded."""
INTERVAL = 0.5
STREAM_HEADERS = {
    "Content-Type": "application/x-ndjson",
    "X-Accel-Buffering": "no",  # nginx would hold the lines back from the next proxy
}


async def kept_alive(
    request: BaseRequest, headers: Mapping[str, str], answering: Awaitable[Answer]
) -> Answer | StreamResponse:
    """Return an answer that is ready in time. Send a later one, and return the ended response."""
    response = StreamResponse(headers={**headers, **STREAM_HEADERS})
    beating = asyncio.create_task(_beat(request, response))
    try:
        answer = await answering  # in this task, by which the gate finds the client's limits
    finally:
        beating.cancel()
    if not response.prepared:
        return answer
    async with aclosing(_lines(answer)) as lines:
        async for line in lines:
            await response.write(f"{line}\n".encode("utf-8", "replace"))
    await response.write_eof()
    return response


async def _beat(request: BaseRequest, response: StreamResponse) -> None:
    await asyncio.sleep(INTERVAL)
    with suppress(ConnectionError):  # the request's own task notices it too
        await response.prepare(request)
        while True:
            await response.write(b"\n")
            await asyncio.sleep(INTERVAL)


async def _lines(answer: Answer) -> AsyncGenerator[str]:
    text = answer.body.decode("utf-8", "replace").rstrip()
    if answer.lines is not None:
        async with aclosing(answer.lines):
            async for line in answer.lines:
                yield line
    elif answer.status in {200, 502} and text.startswith("{"):  # 502 lists the datacenters' errors
        yield json.dumps(json.loads(text))  # on one line
    else:
        yield json.dumps({"Status": answer.status, "Error": text})
