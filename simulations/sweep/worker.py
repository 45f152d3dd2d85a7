"""The program that a worker of Dask starts for each request. Both request and answer are JSON.

The worker cannot do runs itself. Real agents need a main thread and namespaces, and its project
may have another package named ``simulations``.

A request has ``build``, and either ``check`` with combinations or ``run`` with tasks. The answer has
``refusal``, which ends the sweep, or ``outcomes``. The argument only marks the process as a sweep's.
"""

import json
import os
import signal
import sys
from dataclasses import asdict
from typing import Any

from simulations.local.child import prepare_child
from simulations.plans.plan import PlanError
from simulations.sweep.build import build
from simulations.sweep.local import ThisMachine
from simulations.sweep.task import Combination, Task

__all__ = ["answer"]


def answer(request: dict[str, Any]) -> dict[str, Any]:
    """Do what a request asks."""
    if request["build"] != build():
        return {"refusal": f"it has gossip-agent {build()}, but the sweep has {request['build']}"}
    machine = ThisMachine(jobs=1)
    try:
        machine.check([Combination(**one) for one in request.get("check", ())])
    except PlanError as error:
        return {"refusal": str(error)}
    tasks = [Task(Combination(**one["combination"]), one["seed"]) for one in request.get("run", ())]
    # With one job at a time, the outcomes are in the order of the tasks.
    ended = machine.outcomes(tasks, lambda: None) if tasks else ()
    return {"outcomes": [asdict(outcome) for _, outcome in ended]}


if __name__ == "__main__":
    prepare_child(os.getppid())  # a worker that is killed leaves no run behind
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        json.dump(answer(json.load(sys.stdin)), sys.stdout)
    except KeyboardInterrupt:
        sys.exit(130)
