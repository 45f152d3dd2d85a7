"""The worker of with_http.py, as a program for a plan.

Each step of work is noted in a file that all nodes share, with the lock index that the worker saw.
With ``--standby`` it lets another worker lead first, so that the plan knows whom to cut off.
"""

import base64
import json
import os
import sys
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

NAME, AGENT = os.environ["GOSSIP_NODE"], os.environ["CONSUL_HTTP_ADDR"]
ACTS = Path(os.environ["GOSSIP_SHARED"], "acts")
LOCK = "jobs/leader"
ERRORS = (HTTPException, OSError)


def call(method: str, path: str, body: str = "") -> tuple[str | None, Any]:
    """Return the index and the decoded answer, which is None for a missing key."""
    with closing(HTTPConnection(AGENT, timeout=2)) as connection:
        connection.request(method, f"/v1/{path}", body.encode())
        response = connection.getresponse()
        text = response.read().decode()
    if response.status != 200 and (method, response.status) != ("GET", 404):
        raise HTTPException(f"{response.status} {text}")
    return response.getheader("X-Consul-Index"), json.loads(text or "null")


def note(lock_index: int) -> None:
    """Record one step of work."""
    with ACTS.open("a") as acts:
        acts.write(f"{lock_index} {NAME}\n")
    print(f"leading under lock index {lock_index}", flush=True)


def work(session: str) -> None:
    """Do one short step, and store its result only if the lock is still ours."""
    result = base64.b64encode(NAME.encode()).decode()
    fence = {"Verb": "check-session", "Key": LOCK, "Session": session}
    write = {"Verb": "set", "Key": "jobs/result", "Value": result}
    call("PUT", "txn", json.dumps([{"KV": fence}, {"KV": write}]))  # 409 if the lock is lost


def new_session() -> str:
    """Create a session at the local agent."""
    options = json.dumps({"Name": NAME, "TTL": "10s", "LockDelay": "1s"})
    return str(call("PUT", "session/create", options)[1]["ID"])


def campaign() -> None:
    """Follow or lead, until something fails."""
    session = new_session()
    index: str | None = "0"
    try:
        while True:
            call("PUT", f"session/renew/{session}")  # 404 if the session has ended
            index, entries = call("GET", f"kv/{LOCK}?consistent&index={index}&wait=500ms")
            holder = entries and entries[0].get("Session")
            if holder == session:
                work(session)
                note(entries[0]["LockIndex"])
            elif not holder:
                call("PUT", f"kv/{LOCK}?acquire={session}", NAME)  # false during the lock delay
    finally:
        with suppress(*ERRORS):  # the TTL cleans up if the agent is unreachable
            call("PUT", f"session/destroy/{session}")


def wait_if_standby() -> None:
    """Wait for another worker's first step, if the command line says so."""
    while "--standby" in sys.argv and not ACTS.exists():
        time.sleep(0.1)


if __name__ == "__main__":
    wait_if_standby()
    while True:
        try:
            campaign()
        except ERRORS as error:
            print("starting over:", error, flush=True)
            time.sleep(1)
