"""A real ``gossip top`` on a pseudo-terminal."""

import asyncio
import os
import sys
import termios
from contextlib import asynccontextmanager, suppress

from agent.commands.top.terminal import LEAVE
from tests.support.agents import eventually


@asynccontextmanager
async def top(agent):
    """Run the command. At the end of the block it must exit and have restored the terminal."""
    ours, theirs = os.openpty()
    os.set_blocking(ours, False)
    modes, output = termios.tcgetattr(theirs), bytearray()

    def has(text):
        with suppress(BlockingIOError):
            output.extend(os.read(ours, 65536))
        return text.encode() in output

    async def expect(text, keys=b""):
        os.write(ours, keys)
        await eventually(lambda: has(text), within=60)
        del output[: output.index(text.encode())]

    argv = (sys.executable, "-m", "agent", "top", f"-http-addr=127.0.0.1:{agent.port}")
    env = os.environ | {"TERM": "xterm"}
    process = await asyncio.create_subprocess_exec(*argv, stdin=theirs, stdout=theirs, env=env)
    try:
        await expect("q quit")
        yield process, theirs, expect
        await expect(LEAVE)
        assert (await process.wait(), termios.tcgetattr(theirs)) == (0, modes)
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
        os.close(ours)
        os.close(theirs)
