"""Creates, loads and deletes the consumers of one agent.

Their progress files have a folder of their own, ``consumers/``. So no configured handler can delete
or inherit one, and a release without consumers leaves them alone.

A file is named by a hash of its consumer's name. If it is damaged, the name is unknown, so the
consumer is not listed. When its client creates it again, it begins with a gap.
"""

import json
import logging
import re
from collections import deque
from functools import partial
from hashlib import blake2b
lazy import asyncio
lazy from collections.abc import Awaitable, Callable, Iterator, Sequence
lazy from pathlib import Path

from agent.model.definitions import MAX_WATCHES
from agent.watches.consumers.consumer import BACKLOG_LIMIT, Consumer, ConsumerError
from agent.watches.consumers.intake import Intake
from gossip.handlers.cursors import MAX_NAMES, ProgressFiles
from gossip.system.stops import run_steps
from gossip.system.tasks import Tasks
lazy from gossip.aio import Cluster
lazy from gossip.events import UserEvent
lazy from gossip.handlers.cursors import ProgressFile
lazy from gossip.handlers.journal import RunJournal
lazy from gossip.wire.receipt import Receipt

__all__ = ["ConsumerLimitError", "Consumers"]

log = logging.getLogger(__name__)

FOLDER = "consumers"
MAX_DELETED = 16
"""Deleted consumers that are kept, for the receipts of the events that they had."""
_NAME = re.compile("[A-Za-z0-9][A-Za-z0-9._-]{0,63}")


class ConsumerLimitError(ConsumerError):
    """Another consumer would exceed the limit that consumers share with event handlers."""


class Consumers:
    """The consumers of one agent. Without any, it has no task and does not follow the log.

    Call `open`, let the journal reconcile `files`, and then call `resume`.

    Attributes:
        is_closed: the agent stops, so no request may change a consumer.
    """

    def __init__(self, cluster: Cluster, folder: Path | None, journal: RunJournal) -> None:
        self.is_closed = False
        self._cluster = cluster
        self._feed = cluster.feed
        self._journal = journal
        self._path = folder and folder / FOLDER
        self._files = ProgressFiles(folder, FOLDER)
        self._by_name: dict[str, Consumer] = {}
        self._deleted: deque[Consumer] = deque(maxlen=MAX_DELETED)
        self._intake: Intake | None = None
        self._task: asyncio.Task[None] | None = None  # runs the intake
        self._tasks = Tasks(log)

    def __iter__(self) -> Iterator[Consumer]:
        return iter(self._by_name.values())

    def get(self, name: str) -> Consumer | None:
        """Return the consumer of that name, if there is one."""
        return self._by_name.get(name)

    @property
    def count(self) -> int:
        """The number of consumers."""
        return len(self._by_name)

    @property
    def files(self) -> list[ProgressFile]:
        """All progress files, also damaged ones."""
        return self._files.others(())

    @property
    def is_ready(self) -> bool:
        """Whether the runs that the last stop has interrupted have begun again."""
        return self._intake is None or self._intake.position >= self._start

    @property
    def _start(self) -> int:
        return self._feed.position(self._feed.start) or 0

    async def open(self) -> None:
        """Load the progress files of the previous start."""
        if self._path not in self._cluster.internals.directory.files.of_member:
            self._files = ProgressFiles(None)  # a clone has failed to set its original's aside
        await self._files.open()

    async def resume(self, wait_for_admission: Callable[[], Awaitable[None]] | None) -> None:
        """Restore the stored consumers, and find their waiting events in the log.

        Like handlers, they get those only once this agent is known to be no clone.
        """
        for file in self.files:
            if (saved := file.state) and saved.fingerprints and saved.names:
                self._add(saved.fingerprints[0], saved.names, file, self._start)
            else:
                text = "a consumer is unknown until its client creates it again file=%s"
                log.warning(text, file.name)
        if self._by_name:
            await self._follow_log().catch_up()
        held = [consumer for consumer in self if consumer.backlog or not self.is_ready]
        if held and wait_for_admission is not None:
            for consumer in held:
                consumer.hold()
            release = partial(_release, held, wait_for_admission)
            self._tasks.keep("the admission of consumers", release)

    async def close(self) -> None:
        """Store the positions, and end the waits of readers. Idempotent."""
        if not self.is_closed:
            self.is_closed = True
            for consumer in self:
                consumer.close()
            self._stop_following()
        await run_steps(self._tasks.cancel, self._files.close)

    def put(self, name: str, names: Sequence[str], handlers: int) -> Consumer:
        """Create a consumer of the events with these `names`, or give an existing one those names.

        `handlers` is the number of the agent's event handlers. Await `Consumer.store` afterwards.

        Raises:
            ConsumerError: a name is invalid, or there are too many consumers.
        """
        wanted = tuple(sorted(set(names))) or ("",)
        _check_names(name, wanted)
        if consumer := self.get(name):
            if wanted != consumer.options.names:
                consumer.change(wanted, "its names have changed")
            return consumer
        if self.count + handlers >= MAX_WATCHES:
            raise ConsumerLimitError(
                f"This agent has {self.count} consumers and {handlers} event handlers, which share"
                f" a limit of {MAX_WATCHES}. List the consumers with GET /v1/event/consumers, and"
                " remove an unused one with DELETE /v1/event/consumer/NAME"
            )
        identity = _identity(name)
        file = self._files.find(identity, ()) or self._files.create(identity)
        consumer = self._add(name, wanted, file, self._feed.end_position)
        self._follow_log()
        log.info("consumer created consumer=%s", name)
        return consumer

    async def delete(self, name: str) -> None:
        """Remove a consumer and its file, if there is one. Its waiting events fail."""
        if consumer := self._by_name.pop(name, None):
            consumer.change((), "it was deleted")
            consumer.close()
            self._deleted.append(consumer)
            log.info("consumer deleted consumer=%s", name)
            if not self._by_name:
                self._stop_following()
        if file := self._files.find(_identity(name), ()):
            await self._files.remove(file)

    async def catch_up(self, position: int) -> bool:
        """Let the consumers have the entries up to a position. Return False if one waits for tags."""
        intake = self._intake
        if intake is not None and intake.position < position:
            await intake.catch_up()
        return intake is None or intake.position >= position

    def outcomes_of(self, logged: UserEvent) -> list[Receipt]:
        """Return each consumer's outcome for a logged event."""
        return [consumer.outcome_of(logged) for consumer in (*self, *self._deleted)]

    def overdue(self) -> list[Consumer]:
        """Return those whose backlog is older than `BACKLOG_LIMIT`, the oldest backlog first."""
        found = [consumer for consumer in self if consumer.holdup.age >= BACKLOG_LIMIT]
        return sorted(found, key=lambda consumer: -consumer.holdup.age)

    def _add(self, name: str, names: tuple[str, ...], file: ProgressFile, first: int) -> Consumer:
        moves = self._cluster.internals.retained_events.aside.moves
        self._by_name[name] = Consumer(
            name, names, file, first, feed=self._feed, journal=self._journal, moves=moves
        )
        return self._by_name[name]

    def _follow_log(self) -> Intake:
        if self._intake is None:
            position = min(consumer.begins_after for consumer in self)
            self._intake = Intake(self._feed, self._by_name.values(), position)
            self._task = self._tasks.keep("the events of consumers", self._intake.run)
        return self._intake

    def _stop_following(self) -> None:
        if self._intake is not None and self._task is not None:
            self._intake.close()
            self._task.cancel()
            self._intake = None


async def _release(held: Sequence[Consumer], wait: Callable[[], Awaitable[None]]) -> None:
    await wait()
    for consumer in held:
        consumer.release()


def _check_names(name: str, names: tuple[str, ...]) -> None:
    if not _NAME.fullmatch(name):
        raise ConsumerError(
            "Invalid consumer name: use up to 64 letters, digits, dots, dashes and underscores,"
            " and begin with a letter or digit"
        )
    if (size := len(json.dumps(names))) > MAX_NAMES:
        raise ConsumerError(
            f"The event names have {size} bytes as a JSON list, and only {MAX_NAMES} can be stored."
            " Divide them among several consumers, or leave out ?name to get all events"
        )


def _identity(name: str) -> str:
    """Return the hash that names a consumer's progress file. It is part of the stored format."""
    return blake2b(f"consumer {name}".encode(errors="replace"), digest_size=12).hexdigest()
