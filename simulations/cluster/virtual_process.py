"""Stand-ins for an agent's process and its HTTP client, behind which the daemon runs in virtual time."""

import asyncio
import random
import shutil
import signal
from dataclasses import replace
from email.message import Message
from http import HTTPStatus
from itertools import count
from typing import Any
lazy from collections.abc import Coroutine, Sequence
lazy from pathlib import Path

from simulations.cluster.logs import LOSS_REPORT
from simulations.local.agent import LocalAgent
from simulations.local.http_requests import HttpError, Response
from simulations.local.ports import GOSSIP_PORT
from simulations.local.process import Process
from simulations.virtual_agent import VirtualAgent, config_from_flags
lazy from simulations.virtual import VirtualLoop

__all__ = ["VirtualNode"]

START_TAKES = (0.1, 0.5)
"""The least and the most seconds until an agent runs. Otherwise all timers would be in step."""


class VirtualNode(LocalAgent):
    """An agent on the virtual machine of its name. Requests go straight to its HTTP routes."""

    process: _VirtualProcess

    def __init__(
        self, loop: VirtualLoop, name: str, folder: Path, arguments: Sequence[str]
    ) -> None:
        address = loop.machine_called(name).ip
        super().__init__(
            name,
            (),
            http_socket=folder / "http",
            gossip_port=GOSSIP_PORT,
            folder=folder,
            host=address,
            # From any other address than the wildcard, aiohttp would bind a real socket.
            arguments=[*arguments, "-bind=0.0.0.0", f"-advertise={address}"],
        )
        self.process = _VirtualProcess(loop, name, self.process.command, folder)

    async def call(
        self, method: str, path: str, body: bytes = b"", *, within: float = 10.0, check: bool = True
    ) -> Response:
        """See `LocalAgent`."""
        request = f"{method} {path} at {self.socket}"
        try:
            async with asyncio.timeout(within):
                answer = await self.process.request(method, path, body)
        except TimeoutError:
            raise TimeoutError(f"{request}: no answer in {within:g} s") from None
        if check and answer.status >= HTTPStatus.BAD_REQUEST:
            text = answer.body.decode(errors="replace").strip()
            raise HttpError(f"{request}: {answer.status} {text}", answer.status)
        return answer


class _VirtualProcess(Process):
    """Runs the daemon with the flags in `command`, and ends it as signals would end a process.

    A virtual kill cancels tasks, whose cleanup must not reach the files of the next start. So each
    start has a data directory of its own, and ``data`` in `folder` is a link to the latest.
    """

    def __init__(self, loop: VirtualLoop, name: str, command: Sequence[str], folder: Path) -> None:
        super().__init__(name, command, log=folder / "log")
        self._loop = loop
        self._machine = loop.machine_called(name)
        self._data = folder / "data"
        self._unused = (folder / f"data-{number}" for number in count())
        self._daemon: VirtualAgent | None = None
        self._life: asyncio.Task[int] | None = None
        """Ends with the exit status. It does not belong to the machine, so it outlasts a kill."""
        self._killed = asyncio.Event()
        self._error = ""
        first = next(self._unused)
        first.mkdir(mode=0o700, parents=True)
        self._data.symlink_to(first)

    @property
    def pid(self) -> int:
        """Raise ProcessLookupError, because the system knows no such process."""
        raise ProcessLookupError(f"{self.name} runs in virtual time")

    @property
    def running(self) -> bool:
        """See `Process`."""
        return self._life is not None and not self._life.done()

    @property
    def exit_status(self) -> int | None:
        """See `Process`."""
        return self._life.result() if self._life and self._life.done() else None

    async def start(self) -> None:
        """See `Process`."""
        if self.running:
            raise RuntimeError(f"{self.name} runs already")
        self._killed.clear()
        self._error = ""
        self._life = asyncio.create_task(self._live(self._data.resolve()))

    async def request(self, method: str, path: str, body: bytes) -> Response:
        """Return the daemon's response. Raise ConnectionError if it does not run, or ends meanwhile."""
        if self._daemon is None or not self._daemon.is_serving or self._killed.is_set():
            raise ConnectionRefusedError(f"{self.name} is not running")
        answering = self._on_machine(self._daemon.request(method, path, body))
        try:
            await asyncio.wait([answering])
        finally:
            answering.cancel()
        if answering.cancelled():
            raise ConnectionResetError(f"{self.name} has ended")
        answer = answering.result()
        headers = Message()
        for name, value in answer.headers.items():
            headers[name] = value
        return Response(answer.status, headers, answer.body)

    def signal(self, number: int) -> None:
        """Pause or resume the machine. A plan sends no other signal."""
        actions = {signal.SIGSTOP: self._machine.pause, signal.SIGCONT: self._machine.resume}
        if self.running:
            actions[signal.Signals(number)]()

    def pause(self) -> None:
        """See `Process`."""
        self.signal(signal.SIGSTOP)

    async def wait(self, within: float) -> int:
        """See `Process`."""
        if self._life is None:
            raise RuntimeError(f"{self.name} has not been started")
        life = self._life
        await asyncio.wait([life], timeout=within)
        if not life.done():
            raise TimeoutError(f"{self.name} still runs after {within:g} s")
        return life.result()

    async def kill(self) -> int:
        """Keep the files as they are now, and end the daemon."""
        if self.running and not self._killed.is_set():
            self._killed.set()
            self._machine.down = True
            kept = shutil.copytree(self._data, next(self._unused))
            self._data.unlink()
            self._data.symlink_to(kept)
        return await self.wait(30)

    async def close(self) -> None:
        """End the daemon, if it runs. Its files are not needed again."""
        if self.running:
            self._killed.set()
            await self.wait(30)

    def tail(self, lines: int = 15) -> str:  # noqa: ARG002 - there is no log
        """Return why the start failed, if it did."""
        return f": {self._error}" if self._error else ""

    async def _live(self, data: Path) -> int:
        """Run the daemon until it ends by itself or is killed, and clear the machine."""
        running = self._on_machine(self._run_daemon(data))
        killed = asyncio.create_task(self._killed.wait())
        await asyncio.wait([running, killed], return_when=asyncio.FIRST_COMPLETED)
        killed.cancel()
        status = running.result() if running.done() else -signal.SIGKILL
        await self._machine.kill()
        self._daemon = None
        if data != self._data.resolve():
            shutil.rmtree(data)
        return status

    async def _run_daemon(self, data: Path) -> int:
        await asyncio.sleep(random.uniform(*START_TAKES))
        try:
            daemon = VirtualAgent(
                lambda: replace(config_from_flags(self.command), data_dir=str(data))
            )
            self._daemon = daemon
            await daemon.start()
        except Exception as error:  # noqa: BLE001 - it ends only this agent, as it would a process
            self._error = str(error) or repr(error)
            return 1
        status = await daemon.agent.finished
        await daemon.close()
        if daemon.agent.cluster.node.user_events.handover.report():
            with self.log.open("ab") as log:  # the only line of an agent's log that a plan reads
                log.write(LOSS_REPORT + b"\n")
        return status

    def _on_machine[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        with self._loop.on_machine(self._machine):
            return asyncio.create_task(work)
