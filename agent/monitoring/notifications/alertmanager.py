"""A client of Alertmanager that dates alerts by Alertmanager's clock.

Alertmanager accepts an alert whose end has passed, and then neither lists nor sends it. That would
be every alert of an agent whose clock is some minutes behind. And it ignores an end that is even
slightly in its future, so that a resolved alert would fire until its earlier expiry.
"""

import json
import logging
lazy from collections.abc import Callable

from agent.logs.lines import Value
from agent.monitoring.notifications.errors import PostError
from agent.monitoring.notifications.posting import fetch, post
lazy from agent.model.receivers import Receiver
lazy from agent.monitoring.notifications.posting import Connected

__all__ = ["AlertClient", "annotations_at"]

log = logging.getLogger(__name__)

MAX_SKEW = 15.0
"""Seconds by which the clocks may differ unnoticed. A slow response alone makes up to 10."""


class AlertClient:
    """Remembers how far one Alertmanager's clock is ahead."""

    def __init__(self) -> None:
        self._lead = 0.0
        self._noted_lead = 0.0  # at its last large change, so that each is logged once

    async def post(
        self,
        receiver: Receiver,
        alerts: Callable[[float], object],
        connected: Connected = None,
        *,
        resolves: bool = False,
    ) -> None:
        """Post ``alerts(lead)``, and once more if the response shows that the lead was wrong.

        If the post `resolves` an alert, the lead must not be too high at all. A measured one never
        is, because a response's date is rounded down, and has passed when it is read.
        """
        used = self._lead
        lead = (await post(receiver, alerts(used), connected)).clock_lead
        if lead is None:
            return
        self._lead = lead
        is_new = abs(lead - self._noted_lead) > MAX_SKEW
        if is_new:
            self._noted_lead = lead
        if is_new and abs(lead) > MAX_SKEW:
            log.warning(
                "this machine's clock is %.0f s %s Alertmanager's; alerts get its time receiver=%s",
                *(abs(lead), "behind" if lead > 0 else "ahead of", Value(receiver.host)),
            )
        if is_new or (resolves and lead < used):
            await post(receiver, alerts(lead))


async def annotations_at(receiver: Receiver, incident_id: str) -> dict[str, str]:
    """Return the texts that Alertmanager has for an incident; none if it has none or does not say."""
    try:
        alerts = json.loads((await fetch(receiver, filter=f'id="{incident_id}"')).body)
        texts = next(a["annotations"] for a in alerts if a["labels"]["kind"] == "failed")
        return {name: str(texts[name]) for name in ("summary", "description")}
    except PostError, ValueError, LookupError, TypeError, StopIteration, RecursionError:
        return {}
