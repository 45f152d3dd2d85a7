"""The file that keeps waiting messages and known deliveries across a restart.

    {"Version": 1, "Outboxes": {"TAG FORMAT": outbox}}
    outbox = {"Waiting": [[incident, time]], "Delivered": {key: time}, "Numbers": {key: number}}

Times are Unix times in the file, and monotonic times in memory. The file has no URL.
A file of 0.4.0 lacks the fields of an incident from `news` on, and one of 0.9.0 lacks "Numbers".
Releases 0.8.0 to 0.9.8 kept the messages of the kind `unhealthy` in a second list, "Unhealthy".
"""

import json
import logging
import time
from dataclasses import asdict
from operator import index
from typing import Any, NamedTuple
lazy from collections.abc import Mapping
lazy from pathlib import Path

from agent.logs.lines import Value
from agent.monitoring.incidents.incident import Ending, Incident, Kind
from agent.monitoring.notifications.outbox import Waiting
from gossip.system.files import remove_unfinished, write_private
from gossip.system.paths import ABSENT

__all__ = ["Stored", "load", "save"]

log = logging.getLogger(__name__)

VERSION = 1
_LAST_TIME = 2.0**37
"""A Unix time that can still be formatted."""


class Stored(NamedTuple):
    """The state of one outbox."""

    waiting: list[Waiting]
    delivered: dict[bytes, float]
    numbers: dict[bytes, int]


def load(path: Path) -> dict[str, Stored]:
    """Read the file, or raise `OSError`. A damaged file gives a warning and nothing. Blocks."""
    try:
        remove_unfinished(path.parent, path.name)
        document = json.loads(path.read_bytes())
        if document["Version"] != VERSION:
            raise ValueError(f"its version is not {VERSION}")
        return {name: _stored(one) for name, one in document["Outboxes"].items()}
    except ABSENT:
        return {}
    except (ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
        log.warning(
            "cannot read the state of notifications, so some may be lost or repeated file=%s error=%s",
            *(Value(path), Value(error)),
        )
        return {}


def save(path: Path, outboxes: Mapping[str, Stored]) -> None:
    """Replace the file, or raise `OSError`. Blocks."""
    shift = time.time() - time.monotonic()
    content = {
        name: {
            "Waiting": [(_incident_data(one.incident), one.since + shift) for one in waiting],
            "Delivered": {key.hex(): at + shift for key, at in delivered.items()},
            "Numbers": {key.hex(): number for key, number in numbers.items()},
        }
        for name, (waiting, delivered, numbers) in outboxes.items()
    }
    write_private(path, json.dumps({"Version": VERSION, "Outboxes": content}).encode())


def _incident_data(incident: Incident) -> dict[str, Any]:
    return {key: value for key, value in asdict(incident).items() if key != "spans"}


def _stored(values: Any) -> Stored:
    now = time.monotonic()
    wall = time.time()

    def monotonic(at: Any) -> float:
        return now - max(wall - _time(at), 0)

    return Stored(
        [
            Waiting(_incident(one), monotonic(since), monotonic(one["start"]))
            for one, since in (*values["Waiting"], *values.get("Unhealthy", ()))
        ],
        {bytes.fromhex(key): monotonic(at) for key, at in values["Delivered"].items()},
        {bytes.fromhex(key): index(one) for key, one in values.get("Numbers", {}).items()},
    )


def _incident(values: Any) -> Incident:
    return Incident(
        kind=Kind(values["kind"]),
        members=tuple(map(str, values["members"])),
        start=_time(values["start"]),
        end=None if values["end"] is None else _time(values["end"]),
        news=str(values.get("news", "")),
        ending=Ending(values["ending"]) if values.get("ending") else None,
        unreachable=tuple(map(str, values.get("unreachable", ()))),
        is_witnessed=bool(values.get("is_witnessed", True)),
        spans=(),
        **{name: str(values[name]) for name in ("id", "pool", "text", "reason", "next")},
    )


def _time(value: Any) -> float:
    if not 0 <= value < _LAST_TIME:
        raise ValueError("a time is out of range")
    return float(value)
