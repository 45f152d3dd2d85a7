"""Words the last runs in a member's explanation, for ``explain`` and ``top``."""

lazy from typing import Any

from agent.commands.support.moments import local_moment
from agent.commands.support.payloads import quoted_payload

__all__ = ["run_text"]


def run_text(run: dict[str, Any]) -> str:
    """Return one of ``LastRuns`` as a line, which still has to be escaped."""
    event = f"{run['Name']} {quoted_payload(run['Payload'])}".strip()
    status = f", exit status {run['Exit']}" if run["Exit"] else ""
    return f"{event} at {local_moment(run['Time'])}: {run['State']}{status}"
