"""Handles every `deploy` event as the agent's consumer `shop`, with only the standard library.

The agent keeps the position, so a restart of this program or of the agent loses nothing. An event
comes again until it is acknowledged, so `handle` must be safe to repeat.
"""

import base64
import json
import time
import urllib.error
import urllib.request


def handle(payload: str) -> None:
    """Do the work. An exception becomes the reason in the event's receipt."""
    if not payload:
        raise ValueError("the version is missing")
    print("deploy", payload, flush=True)


def ask(method: str, path: str, body: bytes | None = None) -> bytes:
    """Send a request to this machine's agent. Add the header X-Consul-Token if it needs one."""
    request = urllib.request.Request(f"http://127.0.0.1:8500/v1/event/{path}", body, method=method)
    with urllib.request.urlopen(request, timeout=90) as answer:  # noqa: S310 - the URL is above
        return bytes(answer.read())


def consume() -> None:
    """Handle and acknowledge each entry, until a request fails."""
    ask("PUT", "consumer/shop?name=deploy")  # an existing consumer keeps its position
    while True:
        for entry in json.loads(ask("GET", "feed?consumer=shop&wait=1m"))["Entries"]:
            ack = f"ack/shop?cursor={entry['Cursor']}"
            try:
                if entry["Kind"] == "event":
                    handle(base64.b64decode(entry["Payload"] or "").decode())
                else:
                    print("events were lost, and a deploy may be among them", flush=True)
            except Exception as error:  # noqa: BLE001 - the sender learns of any failure
                ask("PUT", f"{ack}&failed", str(error).encode())
            else:
                ask("PUT", ack)


while True:
    try:
        consume()
    except urllib.error.HTTPError as refusal:
        print("the agent refuses:", refusal.read().decode(), flush=True)
    except OSError as error:  # the agent may be restarting
        print("cannot reach the agent:", error, flush=True)
    time.sleep(1)
