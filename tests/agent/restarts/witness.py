"""Handlers that record their own runs, so that the record does not depend on the agent.

They append to one journal, a line with each write. A run waits while its member's file ``hold``
exists, and fails if one of its events has a name that ends in ``-fails-HANDLER``.

    start RUN MEMBER HANDLER MISSED EVENT...
    held MEMBER HANDLER
    reboot MEMBER              the handler of a rollout is about to stop its agent
    end RUN STATUS STDERR
"""

import asyncio
import contextlib
import http.client
import io
import json
import shlex
from collections import Counter
from itertools import count
lazy from pathlib import Path

from simulations.local.agent import HOST
from tests.agent.restarts.history import Fault, History, Run

__all__ = ["CONFIG", "Handlers", "Journal"]

CONFIG = "handlers.json"
_SCRIPT = r"""
folder=$1 member=${1##*/} journal=$1/../journal handler=$2 status=$3
events=${SERF_USER_EVENT:-$(grep -o '"Name": *"[^"]*"' | cut -d'"' -f4)}
echo start $$ $member $handler ${GOSSIP_EVENTS_MISSED:-0} $events >>"$journal"
while [ -e "$folder/hold" ]; do echo held $member $handler >>"$journal"; sleep 0.05; done
case $events in
    *-fails-$handler*) said="$handler failed in run $$"; echo "$said" >&2 ;;
    *) said= status=0 ;;
esac
echo end $$ $status "$said" >>"$journal"
exit $status
"""


class Journal:
    """Reads the journal into a history. `held` collects the handlers that have had to wait."""

    def __init__(self, folder: Path, members: tuple[str, ...]) -> None:
        self.history = History(members)
        self.held: set[tuple[str, str]] = set()
        self._file = (folder / "journal").open("a+b", buffering=0)
        self._reader = (folder / "journal").open()
        self._partial = ""
        self._ticks = count(1)
        self._open: dict[str, Run] = {}

    def close(self) -> None:
        """Close the files."""
        self._file.close()
        self._reader.close()

    def write(self, *words: object) -> None:
        """Append a line."""
        self._file.write(f"{' '.join(map(str, words))}\n".encode())

    def now(self) -> int:
        """Read the new lines. Return a tick that is after them, and before all later lines."""
        *lines, self._partial = (self._partial + self._reader.read()).split("\n")
        for line in lines:
            match line.split():
                case ["start", key, member, handler, missed, *events]:
                    self._open[key] = Run(member, handler, events, next(self._ticks), int(missed))
                    self.history.runs.append(self._open[key])
                case ["held", member, handler]:
                    self.held.add((member, handler))
                case ["reboot", member]:
                    self.history.faults.append(Fault("reboot", member, next(self._ticks)))
                case ["end", key, status, *said]:
                    run = self._open.pop(key)
                    run.end, run.status, run.stderr = next(self._ticks), int(status), " ".join(said)
                case _:
                    raise ValueError(f"a malformed line in the journal: {line!r}")
        return next(self._ticks)


class Handlers:
    """The three handlers of one member: their files, and the webhook's server.

    Attributes:
        hold: the file that makes runs wait.
        program: what the script watch runs. It is a link to the shell: without the script, a shell
            that has already started would fail without a record.
        changes: how often the script's argument (``edit``) and the header (``rotate``) changed.
    """

    def __init__(self, folder: Path, port: int, journal: Journal) -> None:
        self._folder, self._port, self._journal = folder, port, journal
        self._server: asyncio.Server | None = None
        self._requests = count()
        self.hold, self.program = folder / "hold", folder / "sh"
        self.changes: Counter[str] = Counter()
        folder.mkdir()
        (folder / "script").write_text(_SCRIPT)
        self.configure()

    def configure(self) -> None:
        """Write the agent's configuration file."""
        script = [str(self._folder / "script"), str(self._folder)]
        args = [str(self.program), *script, "script", "4", f"edit-{self.changes['edit']}"]
        webhook = {
            "path": f"http://{HOST}:{self._port}/",
            "header": {"Authorization": [f"Bearer token-{self.changes['rotate']}"]},
            "timeout": "2m",
        }
        config = {
            "event_handlers": [f"user=exec sh {shlex.join(script)} serf 3"],
            "watches": [
                {"type": "event", "args": args},
                {"type": "event", "handler_type": "http", "http_handler_config": webhook},
            ],
            "event_retention": "24h",  # asking about an expired event would fire it again
            "leave_on_terminate": False,  # a held run would end while the agent is still leaving
        }
        (self._folder / CONFIG).write_text(json.dumps(config))

    async def provide(self) -> None:
        """Create the program and start the server, where they are missing."""
        if not self.program.exists():
            self.program.symlink_to("/bin/sh")
        self._server = self._server or await asyncio.start_server(self._serve, HOST, self._port)

    def stop_server(self) -> None:
        """Refuse new connections. Requests that have begun are answered."""
        if self._server is not None:
            self._server.close()
            self._server = None

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        member = self._folder.name
        key = f"{member}-{next(self._requests)}"
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            await reader.readline()
            headers = http.client.parse_headers(io.BytesIO(await reader.readuntil(b"\r\n\r\n")))
            body = await reader.readexactly(int(headers["Content-Length"]))
            names = [event["Name"] for event in json.loads(body)]
            missed = headers.get("X-Gossip-Events-Missed", 0)
            self._journal.write("start", key, member, "webhook", missed, *names)
            while self.hold.exists():
                self._journal.write("held", member, "webhook")
                await asyncio.sleep(0.05)
            if not reader.at_eof() and reader.exception() is None:  # else the agent has hung up
                status = 500 if any(name.endswith("-fails-webhook") for name in names) else 200
                self._journal.write("end", key, status)
                writer.write(
                    b"HTTP/1.1 %d X\r\nContent-Length: 0\r\nConnection: close\r\n\r\n" % status
                )
