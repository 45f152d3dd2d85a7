"""The values of a plan's key ``protocol``: ours, and the baselines to compare it with.

A *baseline* is our core without our additions to failure detection and spreading, and without the
parts of Lifeguard that its name does not include. Its nodes are `plain`: the event log would fetch
the events that gossip has missed, and so hide how gossip spreads them.

`simulations.world.switches.Component` lists what is switched off. These additions remain in every
baseline:

* The separate backoff, with Lifeguard's local health. It slows probes as memberlist's score does.
* The diagnosis, which decides nothing, and the checks of plausibility and bounds.
* Oldest news first, and urgent news before a backlog of over 256 messages. These matter only when
  the news exceeds a packet.
* A farewell counts as a leave. Rejoin, the name vote and net changes remain too.
* Staying joined through the seeds, which also heals a partition. So among five or six members,
  ``lifeguard`` recovers from a minute's partition in about 0.3 s, where Serf 0.9.4 takes about 6 s.
  Both notice a kill after about 5.8 s.
* All handling of names and addresses. The recipient's name adds its bytes to gossip.
"""

from typing import Any, Final
lazy from collections.abc import Mapping, Sequence

from simulations.plans.steps import PlanError, step_place, suggestion
from simulations.world.switches import Component, settings_without
lazy from simulations.plans.steps import Step

__all__ = ["OURS", "PROTOCOLS", "check_protocol"]

OURS: Final = "ours"
_PROBE: Final = frozenset({Component.AWARENESS, Component.NACKS})
_LIFEGUARD: Final = _PROBE | {Component.SUSPICION, Component.BUDDY}
_NOT_IN_SWIM: Final = frozenset(Component) - {Component.LATE_NACKS}
"""Late nacks slow memberlist's probes as they slow ours, so they belong to Lifeguard's probe."""

PROTOCOLS: Final[dict[str, frozenset[Component]]] = {
    "swim": _NOT_IN_SWIM,
    "swim+probe": _NOT_IN_SWIM - _PROBE,
    "swim+suspicion": _NOT_IN_SWIM - {Component.SUSPICION},
    "swim+buddy": _NOT_IN_SWIM - {Component.BUDDY},
    "lifeguard": _NOT_IN_SWIM - _LIFEGUARD,
    OURS: frozenset(),
}
"""The components that each protocol lacks."""
_UNUSED_SETTINGS: Final = {
    "restart_grace": "early verdicts",
    "event_retention": "event log",
    "event_log_size": "event log",
}
"""The settings that would do nothing in a baseline, with what it lacks."""


def check_protocol(name: str, settings: Mapping[str, Any], steps: Sequence[Step]) -> None:
    """Reject an unknown protocol, and a setting or step that needs what a baseline lacks."""
    if name not in PROTOCOLS:
        hint = suggestion(name, PROTOCOLS)
        raise PlanError(f"protocol {name!r} is not one of {', '.join(PROTOCOLS)}{hint}")
    if name == OURS:
        return
    protocol = f'protocol = "{name}"'
    for key, value in settings_without(PROTOCOLS[name]).items():
        if settings.get(key, value) != value:
            raise PlanError(
                f"settings.{key} contradicts {protocol}, which sets it to {str(value).lower()}; "
                "remove the setting"
            )
    for key, lacking in _UNUSED_SETTINGS.items():
        if key in settings:
            raise PlanError(
                f"settings.{key} has no effect with {protocol}, which has no {lacking}; "
                "remove the setting"
            )
    for number, step in enumerate(steps):
        if step.do == "deliver":
            raise PlanError(
                f"{step_place(number, step.label)}: deliver needs receipts, which {protocol} "
                "lacks; use fire"
            )
