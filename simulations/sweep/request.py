"""What a worker of Dask does with a request.

This file is sent as source, so it runs under any Python, also where this package is missing.
"""

import json
import socket
import subprocess
from typing import Any

__all__ = ["ask"]


def ask(mark: str, request: str) -> dict[str, Any]:
    """Pass a request to `simulations.sweep.worker`, and return its answer."""
    host = {"host": socket.gethostname()}
    try:
        from gossip.system.simulator import simulator_command  # noqa: PLC0415 - the worker's

        command = [*simulator_command("simulations.sweep.worker"), mark]
    except ImportError, OSError:
        return {**host, "refusal": "it has no gossip-agent that can sweep"}
    done = subprocess.run(command, input=request, capture_output=True, text=True, check=False)
    if done.returncode:
        said = done.stderr.strip().rpartition("\n")[2]
        return {"error": f"its program on {host['host']} ended with {done.returncode}: {said}"}
    return {**host, **json.loads(done.stdout)}
