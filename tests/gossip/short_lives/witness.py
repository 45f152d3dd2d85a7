"""Judges the promises of calls by what the residents have received, and by the jobs' warnings.

It uses only the public interface of the residents, so it shares no mistake with the hand-over.
"""

import re
from collections import Counter
from dataclasses import dataclass, field

from gossip import MemberStatus, UserEvent

NOT_JOINED = "starts without this address"
"""This warning covers every call of its job."""
OUTDATED = "the list may be outdated"
"""This warning covers what `retained` has returned."""


@dataclass(frozen=True)
class Promise:
    """The residents have a thing `times` times in the end.

    None has a thing "of a failed member" or "of a leaver", so such a promise is a fault in itself.
    """

    kind: str
    subject: str
    times: int = 1
    at: list[str] | None = None
    """The members of which this is promised. None means all."""
    is_firm: bool = False
    """The result has stated it, so a warning about the subject is no excuse."""
    is_read: bool = False
    """It follows from the list that `retained` has returned."""


@dataclass
class Life:
    """What one job was told."""

    name: str
    may_be_warned: bool
    promises: list[Promise] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)

    def was_warned_of(self, promise):
        if any(NOT_JOINED in text for text in self.warnings):
            return True
        if promise.is_read and any(OUTDATED in text for text in self.warnings):
            return True
        words = {word for text in self.warnings for word in re.split(r"[\s=,'\"]", text)}
        return promise.subject in words and not promise.is_firm


class Resident:
    """A long-lived member, and all that it has received."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.name = cluster.config.name
        self._received = Counter()
        cluster.on_query("note", self._note)

    async def _note(self, query):
        self._received["question", query.payload.decode()] += 1
        return self.name.encode()

    async def listen(self):
        async for event in self.cluster.subscribe():
            if isinstance(event, UserEvent):
                self._received["event", event.name] += 1

    def note_keys(self):
        """Call it after each key operation, because a later rotation removes the keys."""
        for key in self.cluster.gossip_keys():
            self._received["key", key.hex()] = 1

    def failures(self):
        return {one.name for one in self.cluster.members() if one.status is MemberStatus.FAILED}

    async def holdings(self):
        """Count each thing by its kind and subject."""
        retained = [("retained", event.name) for event in await self.cluster.retained()]
        failed = [("failed", name) for name in self.failures()]
        tags = [("tag", name) for member in self.cluster.members() for name in member.tags]
        return self._received + Counter(retained + failed + tags)


def judge(lives, holdings):
    """Return a line for each broken promise, and for each needless warning."""
    found = []
    for life in lives:
        if not life.may_be_warned:
            found += [f"needless warning: {life.name}: {text}" for text in life.warnings]
        for promise in life.promises:
            wrong = _broken_at(promise, holdings)
            if wrong and not life.was_warned_of(promise):
                verdict = "false success" if promise.is_firm else "silent loss"
                found.append(f"{verdict}, {promise.kind}: {promise.subject}: {wrong}")
    return found


def _broken_at(promise, holdings):
    """Return how often each resident has the thing, unless that is as promised."""
    thing = promise.kind, promise.subject
    return {
        name: held[thing]
        for name, held in holdings.items()
        if (promise.at is None or name in promise.at) and held[thing] != promise.times
    }
