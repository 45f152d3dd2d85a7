"""A client of Alertmanager that dates alerts by Alertmanager's clock.

Alertmanager accepts an alert whose end has passed, and then neither lists nor sends it. That would
be every alert of an agent whose clock is some minutes behind.
"""

from __future__ import annotations

import json
import logging
from typing import TYPE_CHECKING

from agent.logs.lines import Value
from agent.monitoring.notifications.errors import PostError
from agent.monitoring.notifications.posting import fetch, post

if TYPE_CHECKING:
    from collections.abc import Callable

    from agent.model.receivers import Receiver
    from agent.monitoring.notifications.posting import Connected

__all__ = ["AlertClient", "annotations_at"]

log = logging.getLogger(__name__)

MAX_SKEW = 15.0
"""Seconds by which the clocks may differ unnoticed. A slow response alone makes up to 10."""


class AlertClient:
    """Remembers how far one Alertmanager's clock is ahead."""

    def __init__(self) -> None:
        self._lead = 0.0

    async def post(
        self, receiver: Receiver, alerts: Callable[[float], object], connected: Connected = None
    ) -> None:
        """Post ``alerts(lead)``, and once more if the response shows that the lead was wrong."""
        lead = (await post(receiver, alerts(self._lead), connected)).clock_lead
        if lead is None or abs(lead - self._lead) <= MAX_SKEW:
            return
        self._lead = lead
        if abs(lead) > MAX_SKEW:
            log.warning(
                "this machine's clock is %.0f s %s Alertmanager's; alerts get its time receiver=%s",
                *(abs(lead), "behind" if lead > 0 else "ahead of", Value(receiver.host)),
            )
        await post(receiver, alerts(lead))


async def annotations_at(receiver: Receiver, incident_id: str) -> dict[str, str]:
    """Return the texts that Alertmanager has for an incident; none if it has none or does not say."""
    try:
        alerts = json.loads((await fetch(receiver, filter=f'id="{incident_id}"')).body)
        texts = next(a["annotations"] for a in alerts if a["labels"]["kind"] == "failed")
        return {name: str(texts[name]) for name in ("summary", "description")}
    except (PostError, ValueError, LookupError, TypeError, StopIteration, RecursionError):
        return {}
