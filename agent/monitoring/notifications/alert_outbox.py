"""Posts to Alertmanager without asking other agents, because it merges equal alerts.

An agent that joined after a failure did not see its cause. So it reads the existing alert first,
and keeps the reason that a witness gave. A ``Retry-After`` makes only this agent wait.

Alertmanager notifies only of new labels, and not of new annotations. So an incident that gains
members gets a further alert, with its extent in the label ``grown_to``. All end together.
"""

import asyncio
import time
from functools import partial
from math import inf
from typing import Any, NamedTuple

from agent.monitoring.notifications.alertmanager import AlertClient, annotations_at
from agent.monitoring.notifications.bodies import alert
from agent.monitoring.notifications.growth import GROWTH_INTERVAL
from agent.monitoring.notifications.outbox import Outbox, Sender
lazy from agent.model.receivers import Receiver
lazy from agent.monitoring.incidents.incident import Incident

__all__ = ["AlertOutbox"]

REFRESH_INTERVAL = 60.0
"""Seconds between two posts of an open alert."""
ALERT_LIFE = 5 * REFRESH_INTERVAL
"""Seconds after which Alertmanager ends an alert that no agent has posted again."""
MAX_LOOKUPS = 16
"""Alerts that are read before one post."""
MAX_GROWTHS = 16
"""Further alerts of one incident that are posted. Older ones expire."""


class _Extents(NamedTuple):
    """The extent of an incident's first alert, those of its further ones, and when the last came."""

    first: int
    further: tuple[int, ...]
    at: float


class AlertOutbox(Outbox):
    """Each post has the news, and all incidents that are still open."""

    def __init__(self, sender: Sender, receiver: Receiver) -> None:
        super().__init__(sender, receiver)
        self._client = AlertClient()
        self._texts: dict[str, dict[str, str]] = {}  # annotations by incident ID
        self._members: dict[str, str] = {}  # the label `member` of each alert in the last post
        self._extents: dict[str, _Extents] = {}  # by incident ID
        self._growth_due_at = inf  # of the first growth that has come too soon

    def _idle_until(self) -> float:
        if self._tracker.current():
            return min(
                super()._idle_until(), time.monotonic() + REFRESH_INTERVAL, self._growth_due_at
            )
        return super()._idle_until()

    async def _attempt(self) -> None:
        self._growth_due_at = inf
        await self._verify(self._due())
        sent = self._due()
        put_off = {message.incident.id for message in self.queue if message not in sent}
        ended = [message.incident for message in sent if not message.is_open]
        lasting = [incident for incident in self._tracker.current() if incident.id not in put_off]
        newest = {incident.id: incident for incident in (*ended, *lasting)}
        known = newest.keys() | put_off
        self._extents = {key: one for key, one in self._extents.items() if key in known}
        if not newest:
            for message in sent:
                self._remove(message)
            return
        await self._keep_witnesses_texts(lasting)
        alerts = partial(self._alerts, list(newest.values()))
        send = partial(self._client.post, self.receiver, alerts, resolves=bool(ended))
        if await self._post(send, sent):
            for incident in ended:
                self._extents.pop(incident.id, None)  # the ID can recur

    async def _keep_witnesses_texts(self, lasting: list[Incident]) -> None:
        """Alertmanager shows the texts of the last post, so a newcomer repeats those it finds there."""
        ids = [incident.id for incident in lasting if not incident.is_witnessed]
        self._texts = {key: self._texts[key] for key in ids if self._texts.get(key)}
        unknown = [key for key in ids if key not in self._texts][:MAX_LOOKUPS]
        found = await asyncio.gather(*(annotations_at(self.receiver, key) for key in unknown))
        self._texts.update(zip(unknown, found, strict=True))

    def _alerts(self, incidents: list[Incident], lead: float) -> list[dict[str, Any]]:
        now = self._tracker.now()
        alerts = []
        members = {}
        for incident in incidents:
            expires_at = now + ALERT_LIFE if incident.end is None else now
            body = alert(incident, self._sender.config, self.receiver, expires_at, lead)
            body["annotations"] |= self._texts.get(incident.id, {})
            # These copy the labels before an earlier `member` returns, whose silence would hide them.
            alerts += [
                body | {"labels": body["labels"] | {"grown_to": str(extent)}}
                for extent in self._further_extents(incident)
            ]
            # Other labels would make another alert, so the first stays when `members` changes.
            if member := self._members.get(incident.id, body["labels"].pop("member", "")):
                body["labels"]["member"] = member
            members[incident.id] = member
            alerts.append(body)
        self._members = members
        return alerts

    def _further_extents(self, incident: Incident) -> tuple[int, ...]:
        """Return the extents that have further alerts."""
        now = time.monotonic()
        first, further, at = self._extents.get(incident.id, _Extents(incident.extent, (), now))
        has_grown = incident.end is None and incident.extent > max((first, *further))
        if has_grown and now >= at + GROWTH_INTERVAL:
            further = (*further, incident.extent)[-MAX_GROWTHS:]
            at = now
        elif has_grown:
            self._growth_due_at = min(self._growth_due_at, at + GROWTH_INTERVAL)
        self._extents[incident.id] = _Extents(first, further, at)
        return further
