"""Finds the consumer of a request, and reads its waiting entries for the feed."""

lazy from collections.abc import Iterable, Iterator

from agent.acl.rights import AclError, Need
from agent.config.rule_language import Policy
from agent.http.error_responses import HttpError
from agent.http.log_reader import BATCH
from agent.model.entries import DENIED
lazy from agent.http.endpoint import Call
lazy from agent.watches.consumers.consumer import Consumer
lazy from agent.watches.consumers.registry import Consumers
lazy from gossip.serf.event_log.entries import Entry

__all__ = ["STOPPING", "ConsumerReader", "check_reads", "consumers_of", "find_consumer", "needs_of"]

STOPPING = "The agent is stopping. Repeat the request after its next start"
_UNKNOWN = "This agent has no such consumer. Create it with PUT /v1/event/consumer/NAME"


def consumers_of(call: Call) -> Consumers | None:
    """Return the agent's consumers, unless it never had any. Raise `HttpError` if it stops."""
    consumers = call.monitor.watches.consumers if call.monitor.watches else None
    if consumers is not None and consumers.is_closed:
        raise HttpError(503, STOPPING)
    return consumers


def find_consumer(call: Call, name: str) -> Consumer:
    """Return a consumer whose events the token may read, and note the contact.

    Raises:
        HttpError: there is none of that name, or the agent stops.
        AclError: the token may not read all its events.
    """
    consumers = consumers_of(call)
    consumer = consumers.get(name) if consumers else None
    if consumer is None:
        raise HttpError(404, _UNKNOWN)
    check_reads(call, consumer.options.names)
    consumer.note_contact()
    return consumer


def needs_of(names: Iterable[str]) -> list[Need]:
    """Return the permissions to read the events with these names. An empty one stands for all."""
    return [Need("event", Policy.READ, name, tree=not name) for name in names]


def check_reads(call: Call, names: Iterable[str]) -> None:
    """Raise `AclError` unless the token may read all those events.

    Leaving some out, as the plain feed does, would let the client acknowledge what it never got.
    """
    if call.rights is not None:
        for need in needs_of(names):
            if not call.rights.grants(need):
                raise AclError(DENIED, missing=need.describe())


class ConsumerReader:
    """Like `LogReader`, for ``?consumer=``. Each step checks the consumer and the rights again."""

    def __init__(self, call: Call) -> None:
        for parameter in ("after", "name", "listable"):
            if call.has(parameter):
                raise HttpError(
                    400, f"A consumer has its own position and names, so leave out ?{parameter}"
                )
        self._call = call
        self._log = call.agent.cluster.feed
        self._position = -1  # of the last entry that was yielded; a gap may be at 0
        self.cursor = ""
        self.is_behind = False

    def read(self) -> Iterator[Entry]:
        """Yield the next batch of waiting entries. The caller may stop early, but not await."""
        consumer = self._consumer()
        batch = consumer.read(self._position, BATCH)
        if self._position < 0:
            self.cursor = self._log.cursor(consumer.position)
        for entry in batch:
            self.cursor = entry.cursor or ""
            self._position = self._log.position(self.cursor) or 0
            yield entry
        self.is_behind = len(batch) >= BATCH

    async def wait(self, seconds: float) -> bool:
        """Wait until `read` may have something. Return False after `seconds`."""
        return await self._consumer().wait(seconds)

    def _consumer(self) -> Consumer:
        return find_consumer(self._call, self._call.get("consumer"))
