"""Two plans for real processes, in which a `follower` is the witness.

A busy machine delays everything, so no time is compared. Each plan is held open by commands that
wait until the followers have seen what must come, and its claims stay true once they are.
"""

import sys

from tests.simulations.witness import follower
from tests.simulations.witness.history import ALIVE, FAILED

PATIENCE = 60


def _plan(folder, steps, **keys):
    program = {
        "name": "follower",
        "command": [sys.executable, "-I", "-S", follower.__file__, str(folder)],
        "ready": _has_seen(folder, f"status node-000 {ALIVE}"),
    }
    return {**keys, "seconds": steps[-1]["at"], "programs": [program], "steps": steps}


def _has_seen(folder, line):
    return ["sh", "-c", 'grep -qx "$1" "$2/$GOSSIP_NODE"', "sh", line, str(folder)]


def _until_seen(folder, at, nodes, line):
    return _claim(at, nodes, command=_has_seen(folder, line))


def _claim(at, nodes, within=PATIENCE, **fields):
    return {"at": at, "do": "expect", "nodes": nodes, "within": within, **fields}


def kill_and_join(folder):
    """A node is killed and an event is fired. Claims name a newcomer before its join."""
    survivors = ["node-000", "node-001"]
    steps = [
        {"at": 0, "do": "kill", "nodes": "node-002"},
        {"at": 0, "do": "run", "nodes": survivors, "command": ["true"]},
        {"at": 0.5, "do": "fire", "nodes": "node-000", "name": "deploy"},
        _claim(0.5, survivors, event="deploy"),
        _claim(0.5, survivors, failed="node-002"),
        _claim(0.5, survivors, left="node-002", within=1),
        _claim(1, ["node-000", "spare"], alive=["node-000", "spare"]),
        _claim(1, survivors, failed=["node-002", "spare"], within=1),
        {"at": 1, "do": "join", "nodes": "spare"},
        _until_seen(folder, 1, survivors, "event deploy"),
        _until_seen(folder, 1, survivors, f"status node-002 {FAILED}"),
        _until_seen(folder, 1, [*survivors, "spare"], f"status spare {ALIVE}"),
        _until_seen(folder, 1, "spare", f"status node-000 {ALIVE}"),
    ]
    return _plan(folder, steps, nodes=3)


def partition_after_pause(folder):
    """A heal ends a long pause. In the partition that follows, each node calls the other failed."""
    steps = [
        {"at": 0, "do": "pause", "nodes": "node-001", "seconds": 600},
        {"at": 0.5, "do": "heal"},
        {"at": 1, "do": "partition", "nodes": "node-001"},
        _claim(1, "node-000", failed="node-001"),
        _claim(1, "node-001", failed="node-000"),
        _until_seen(folder, 1, "node-000", f"status node-001 {FAILED}"),
        _until_seen(folder, 1, "node-001", f"status node-000 {FAILED}"),
    ]
    return _plan(folder, steps, nodes=2)


PLANS = (kill_and_join, partition_after_pause)
