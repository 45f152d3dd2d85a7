"""Stands for your application: it fires and follows events at the agent in its own pod."""

import base64
import json
import signal
import socket
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

CURSOR = Path("/state/cursor")
"""The position in the feed. Without it, a restart of this container would repeat all events."""


def read(path: str) -> dict[str, Any]:
    """Ask the agent, and ask again while it restarts."""
    url = f"http://127.0.0.1:8500/v1/event/{path}"
    while True:
        try:
            with urllib.request.urlopen(url, timeout=90) as answer:
                return dict(json.load(answer))
        except urllib.error.HTTPError:
            raise  # the agent has refused the request, and would do so again
        except OSError as error:
            print("cannot reach the agent:", error)
            time.sleep(1)


def fire(name: str, payload: str) -> None:
    """Send an event to all pods, including this one."""
    url = f"http://127.0.0.1:8500/v1/event/fire/{name}"
    request = urllib.request.Request(url, payload.encode(), method="PUT")
    urllib.request.urlopen(request, timeout=30).close()  # noqa: S310 - the scheme is fixed


def show(kind: str, event: dict[str, Any]) -> None:
    """Print an event. Your application would act on it."""
    payload = base64.b64decode(event["Payload"] or "").decode(errors="replace")
    sys.stdout.write(f"{kind} {event['Name']} {payload}\n")  # one write, which `stop` cannot split


def stop(*_: object) -> None:
    """End at SIGTERM. Process 1 of a container ignores that signal unless it has a handler."""
    print("stopping")
    sys.exit()


signal.signal(signal.SIGTERM, stop)

# The agent fetches the retained events from the other members, just after its join. One that has
# lost all the others stays incomplete, and the application then starts with the events that it has.
deadline = time.monotonic() + 60
while not (retained := read("retained"))["Complete"] and time.monotonic() < deadline:
    time.sleep(0.2)
for event in retained["Events"]:
    show("retained", event)

fire("hello", socket.gethostname())

# The feed begins at the agent's join, so nothing is lost while the application starts.
cursor = CURSOR.read_text() if CURSOR.exists() else "oldest"
while True:
    page = read(f"feed?after={cursor}&wait=1m")
    for entry in page["Entries"]:
        if entry["Kind"] == "event":
            show("event", entry)
        else:
            print("events were lost:", entry)
    cursor = page["Cursor"]
    # A crash before this repeats the page's events, so make your work safe to repeat.
    CURSOR.with_suffix(".new").write_text(cursor)
    CURSOR.with_suffix(".new").replace(CURSOR)
