"""Passes an agent's incidents to the outboxes of its receivers, and follows reloads."""

import asyncio
import logging
import time
from functools import partial
from typing import NamedTuple

from agent.logs.lines import Value
from agent.model.receivers import Format
from agent.monitoring.notifications.alert_outbox import AlertOutbox
from agent.monitoring.notifications.election import SenderElection, tag_of
from agent.monitoring.notifications.outbox import Outbox, Sender
from agent.monitoring.notifications.stored import Stored, load, save
from agent.monitoring.notifications.webhook_outbox import WebhookOutbox
from gossip.serf.queries.incoming import NOTIFY_QUERY
from gossip.system.tasks import Tasks
from gossip.system.unreadable import warn_unreadable
from gossip.system.writer import Job, Writer
lazy from agent.agent import Agent
lazy from agent.model.receivers import Receiver
lazy from agent.monitoring.incidents.incident import Incident
lazy from agent.monitoring.incidents.tracker import Tracker
lazy from gossip.events import QueryReceived

__all__ = ["Notifier"]

log = logging.getLogger(__name__)

FILE = "notifications.json"
JOIN_TIME = 5.0
"""Seconds after the agent's start until it posts. It first needs members to ask."""
SAVE_TIMEOUT = 2.0
"""Seconds that a stopping agent waits for the file."""


class _Running(NamedTuple):
    outbox: Outbox
    task: asyncio.Task[None]


class Notifier:
    """The notifications of one started agent. It adds their outcomes to `counts`."""

    def __init__(self, agent: Agent, tracker: Tracker, counts: dict[str, int]) -> None:
        self._agent, self._tracker = agent, tracker
        folder = agent.config.local_dir
        self._path = folder / FILE if folder else None
        self._sender = Sender(agent.config, counts, tracker, self._save_soon)
        self._running: dict[str, _Running] = {}
        self._is_loaded = False
        self._joined_at = time.monotonic() + JOIN_TIME
        self._following = asyncio.Lock()
        self._tasks = Tasks(log)
        self._writer = Writer(tracker.ledger.worker() or FILE, self._next_job, self._written)
        self._is_saved = True
        self._is_failing = False
        tracker.listeners.append(self._add)
        agent.cluster.query_handlers.internal[NOTIFY_QUERY] = self._hear

    async def follow(self) -> None:
        """Deliver to exactly the configured receivers. Queue the open incidents for those that lack them."""
        async with self._following:
            stored = await self._load()
            wanted: dict[str, tuple[Receiver, bytes]] = {}
            for receiver in self._agent.config.notify:
                tag = await asyncio.to_thread(tag_of, receiver.url)
                name = f"{tag.hex()} {receiver.format}"
                # One URL can serve several receivers, such as tenants that a header selects.
                while name in wanted and wanted[name][0] != receiver:
                    tag = await asyncio.to_thread(tag_of, f"{receiver.url} after {name}")
                    name = f"{tag.hex()} {receiver.format}"
                wanted[name] = receiver, tag
            for name in [name for name in self._running if name not in wanted]:
                outbox, task = self._running.pop(name)
                task.cancel()
                for one in list(outbox.queue):
                    outbox.drop(one, "the receiver was removed")
            for name in [name for name in wanted if name not in self._running]:
                self._running[name] = self._start(
                    *wanted[name], stored.pop(name, Stored([], {}, {}))
                )
            for name, (receiver, _) in wanted.items():
                self._running[name].outbox.receiver = receiver  # its headers may have changed
            if count := sum(len(one.waiting) for one in stored.values()):
                self._sender.counts["dropped"] += count
                log.error("notifications for removed receivers dropped count=%d", count)
            self._is_loaded = True
            incidents = self._tracker.current()
            for outbox, _ in self._running.values():
                outbox.catch_up(incidents)
            self._save_soon()

    def problems(self) -> dict[str, str]:
        """Return why the last attempt failed, by the receiver's host."""
        return {one.receiver.host: one.problem for one, _ in self._running.values() if one.problem}

    async def close(self) -> None:
        """Stop, before the tracker ends its thread. The next start sends the messages that still wait."""
        await self._tasks.cancel()
        if not await self._writer.close(SAVE_TIMEOUT):
            log.warning("timed out storing the notifications, so some may be lost or repeated")

    async def _load(self) -> dict[str, Stored]:
        """Return the outboxes of the previous start, unless they are in use already."""
        if self._path is None or self._is_loaded:
            return {}
        try:
            return await asyncio.to_thread(load, self._path)
        except OSError as error:
            warn_unreadable("the stored notifications", self._path, error)
            self._path = None
            return {}

    def _start(self, receiver: Receiver, tag: bytes, stored: Stored) -> _Running:
        outbox: Outbox
        if receiver.format is Format.ALERTMANAGER:
            outbox = AlertOutbox(self._sender, receiver)
        else:
            outbox = WebhookOutbox(self._sender, receiver, SenderElection(self._agent.cluster, tag))
            outbox.election.delivered = stored.delivered
            for key, number in stored.numbers.items():
                outbox.election.note_number(key, number)
        for message in stored.waiting:
            outbox.enqueue(message)

        async def run() -> None:
            await asyncio.sleep(self._joined_at - time.monotonic())
            await outbox.run()

        return _Running(outbox, self._tasks.keep("notifications", run))

    def _add(self, incident: Incident) -> None:
        for outbox, _ in self._running.values():
            if incident.kind.is_incident:
                outbox.add(incident)

    async def _hear(self, query: QueryReceived) -> bytes | None:
        answers = (
            one.hear(query) for one, _ in self._running.values() if isinstance(one, WebhookOutbox)
        )
        return next(filter(None, answers), None)

    def _save_soon(self) -> None:
        self._is_saved = False
        self._writer.write_within(0.0)  # the caller may be in the middle of its change

    def _next_job(self) -> Job | None:
        if self._path is None or self._is_saved:
            return None
        self._is_saved = True
        state = {
            name: Stored(
                list(one.queue),
                dict(one.election.delivered) if isinstance(one, WebhookOutbox) else {},
                dict(one.election.numbers) if isinstance(one, WebhookOutbox) else {},
            )
            for name, (one, _) in self._running.items()
        }
        return partial(save, self._path, state)

    def _written(self, error: OSError | None) -> None:
        if error is not None:
            self._is_saved = False
            if not self._is_failing:
                log.warning("cannot store the state of notifications error=%s", Value(error))
        self._is_failing = error is not None
