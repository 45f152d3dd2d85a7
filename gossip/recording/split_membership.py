# ruff: noqa: SLF001 - a checkpoint consists of private fields
"""Converts the SWIM layer in a checkpoint of release 0.9.2 or earlier.

There, `Membership` holds all shared state, and each part holds only the `Membership`. The tables list
what that layout lacks. A field that is added later belongs in `gossip.recording.upgrade` instead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from gossip.recording.former_parts import SingleAccusations
from gossip.swim.addresses.quarantine import Quarantine
from gossip.swim.detection.final_ping import FinalPings
from gossip.swim.detection.verdict_check import Verdicts
from gossip.swim.local import LocalState
from gossip.swim.sender import Sender
from gossip.swim.transitions import Transitions

if TYPE_CHECKING:
    from collections.abc import Sequence

__all__ = ["split_membership"]

_TAKEN_FIELDS: dict[type, str] = {
    LocalState: """awareness config driver_time enter journal leaving meter own rng slices stats
        stream_codec table timers""",
    Sender: """dissemination last_refusal packet_codec recipients stats undecryptable_callers
        _dials _next_clear_notice _next_key_notice _notices _packets _refusals _room""",
    Transitions: """claims early_verdicts final_pings name_reclaim repeated_accusations suspicions
        verdicts _reminders""",
}
"""The fields that each new object takes from the `Membership`, if the checkpoint has them."""

_REFERENCES = {
    "Claims": "local sender delegate",
    "EarlyVerdicts": "local sender suspicions",
    "Exchange": "local",
    "FinalPings": "local sender suspicions verdicts state_exchange",
    "Inbound": "local sender",
    "InboundExchange": "responder quarantine",
    "Journal": "config table awareness meter driver_time",
    "Merge": "local sender delegate transitions state_exchange",
    "NameReclaim": "local sender delegate state_exchange",
    "Prober": "local sender delegate transitions early_verdicts",
    "Quarantine": "local delegate",
    "Recipients": "local dissemination",
    "Reminders": "local sender",
    "RepeatedAccusations": "local sender suspicions",
    "Responder": "local sender delegate early_verdicts name_reclaim",
    "Sender": "local",
    "StateCarrier": "sender delegate state_exchange",
    "StateExchange": "local sender delegate",
    "TcpOnly": "local sender",
    "Transitions": "local sender delegate state_exchange config table journal stats meter",
    "Verdicts": "local sender",
    "Witnesses": "local sender",
}
"""The attributes of `Membership` that each class holds itself: `sender` as `_sender`, and so on."""


def split_membership(whole: Any, items: Sequence[object]) -> list[object]:
    """Convert a `Membership` and its parts among `items`. Return the objects that take its state."""
    whole.local = _take_fields(LocalState, whole)
    whole.sender = _take_fields(Sender, whole)
    whole.transitions = _take_fields(Transitions, whole)
    whole.sender._seq_no = whole.prober._seq_no
    _add_missing_parts(whole)
    new_parts = [whole.local, whole.sender, whole.transitions]
    for item in (*new_parts, *items):
        for kind in type(item).__mro__:
            for name in _REFERENCES.get(kind.__name__, "").split():
                setattr(item, f"_{name}", getattr(whole, name))
    _bind_callbacks(whole)
    return new_parts


def _take_fields(kind: type, whole: object) -> object:
    part: object = object.__new__(kind)
    stored = vars(whole)
    for name in _TAKEN_FIELDS[kind].split():
        if name in stored:
            setattr(part, name, stored[name])
    return part


def _add_missing_parts(whole: Any) -> None:
    local, sender, transitions = whole.local, whole.sender, whole.transitions
    if not hasattr(transitions, "verdicts"):
        transitions.verdicts = Verdicts(local, sender, believe=transitions._check_failed)
    if not hasattr(transitions, "final_pings"):
        transitions.final_pings = FinalPings(
            local, sender, whole.suspicions, transitions.verdicts, whole.state_exchange
        )
    if not hasattr(transitions, "repeated_accusations"):
        transitions.repeated_accusations = SingleAccusations(local, sender, whole.suspicions)
    if getattr(whole, "quarantine", None) is not None:  # it is stored only while it is on
        whole.quarantine.is_on = True
    else:
        whole.quarantine = Quarantine(local, whole.delegate)


def _bind_callbacks(whole: Any) -> None:
    transitions = whole.transitions
    whole.state_exchange._merge = whole._merge
    transitions.early_verdicts._declare_dead = transitions._port_stayed_closed
    transitions.verdicts._believe = transitions._check_failed
    transitions.name_reclaim._raise_incarnation = transitions.raise_incarnation
