"""Runs a program on a pseudo-terminal of its own, with job control, and types into it."""

import asyncio
import os
from contextlib import asynccontextmanager, suppress

from simulations.local.process import Process
from simulations.local.wait import eventually

__all__ = ["CTRL_C", "CTRL_D", "CTRL_Z", "on_a_terminal"]

CTRL_C, CTRL_D, CTRL_Z = b"\x03", b"\x04", b"\x1a"


class Terminal:
    """The person's side. `printed` includes the echo of what was typed."""

    def __init__(self, descriptor, process):
        self.process = process
        self._descriptor = descriptor
        self._output = b""
        self._last_input_at = 0

    def read(self):
        self._output += os.read(self._descriptor, 65536)

    def printed(self, start=0):
        return self._output[start:].decode(errors="replace").replace("\r\n", "\n")

    def press(self, keys):
        self._last_input_at = len(self._output)
        os.write(self._descriptor, keys)

    async def shows(self, text, within=60):
        """Wait for `text` after the last input, and return all that was printed since that input."""
        await eventually(
            lambda: text in self.printed(self._last_input_at),
            within=within,
            what=lambda: f"{text!r} at the end of:\n{self.printed()}",
        )
        return self.printed(self._last_input_at)

    async def type(self, line, answer):
        self.press(f"{line}\n".encode())
        return await self.shows(answer)


@asynccontextmanager
async def on_a_terminal(command, folder, environment=None):
    """Start `command`, and end it with Ctrl-C if it still runs after the block."""
    ours, theirs = os.openpty()
    name = os.ttyname(theirs)

    def attach():
        os.login_tty(os.open(name, os.O_RDWR))

    log = folder / "terminal.log"
    process = Process("the terminal", command, log=log, environment=environment, enter=attach)
    terminal = Terminal(ours, process)
    loop = asyncio.get_running_loop()
    loop.add_reader(ours, terminal.read)
    try:
        async with process:
            try:
                yield terminal
            finally:
                terminal.press(CTRL_C)
                with suppress(TimeoutError):
                    await process.wait(10)
    finally:
        loop.remove_reader(ours)
        os.close(ours)
        os.close(theirs)
