"""The expectations of plan.toml. An exit status of 0 means that one is met.

check.py leads    the worker of this node did the latest step of work
check.py alone    no two workers have acted under the same lock index
"""

import os
import sys
from pathlib import Path

file = Path(os.environ["GOSSIP_SHARED"], "acts")
acts = [line.split() for line in file.read_text().splitlines()] if file.exists() else []

if sys.argv[1] == "leads":
    latest = acts[-1][1] if acts else "nobody"
    if latest != os.environ["GOSSIP_NODE"]:
        sys.exit(f"the latest step was done by {latest}")
else:
    workers: dict[str, str] = {}
    for lock_index, worker in acts:
        if workers.setdefault(lock_index, worker) != worker:
            sys.exit(f"{workers[lock_index]} and {worker} acted under lock index {lock_index}")
