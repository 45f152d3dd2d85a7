"""A worker with a common mistake: once it has the lock, it never checks that it still does.

It behaves well until a fault comes. Put it in place of worker.py in plan.toml to see a red result.
"""

import time
from contextlib import suppress

from worker import (  # type: ignore[import-not-found]
    ERRORS,
    LOCK,
    NAME,
    call,
    new_session,
    note,
    wait_if_standby,
)

wait_if_standby()
session, is_leader = "", False
while True:
    time.sleep(0.5)
    with suppress(*ERRORS):
        session = session or new_session()
        is_leader = is_leader or call("PUT", f"kv/{LOCK}?acquire={session}", NAME)[1]
        if is_leader:
            note(call("GET", f"kv/{LOCK}")[1][0]["LockIndex"])
        call("PUT", f"session/renew/{session}")
