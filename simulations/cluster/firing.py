"""The request of a ``fire`` step, and the agent's answer."""

from typing import Any
from urllib.parse import quote, urlencode
lazy from collections.abc import Mapping

from gossip.handlers.ids import part_id
lazy from simulations.plans.plan import Step

__all__ = ["fire_path", "further_parts"]


def fire_path(step: Step, **further: str) -> str:
    """Return the path and the query that fire the step's event, with `further` parameters."""
    parameters = list(further.items())
    parameters += [("where", f"{name}={value}") for name, value in step.where.items()]
    if step.retain:
        parameters.append(("retain", "1"))
    path = f"/v1/event/fire/{quote(step.name, safe='')}"
    return f"{path}?{urlencode(parameters)}" if parameters else path


def further_parts(answer: Mapping[str, Any]) -> list[str]:
    """Return the other IDs of an event. If its nodes' names do not fit into one, it is sent in parts."""
    events = answer.get("Selection", {}).get("Events", 1)
    return [part_id(answer["ID"], str(number)) for number in range(1, events)]
