"""Finds the survivors of an outage, and gives them the news that gossip wastes on the dead.

The dead count as alive until probes have met them, which can take minutes, and meanwhile they get
most copies of each broadcast. So a node that sees signs of an outage (`gossip.swim.detection.outage`)
sends an *announcement* to up to 64 members, and each that answers is a *survivor*. Announcements and
answers are an `Announce`, whose digest makes the receiver pull the events that it lacks. For up to two
minutes, a node sends some survivors another whenever it has news. Here only B still runs:

    A sees                       A sends to B      A sends to C
    signs of an outage           an announcement   an announcement
    B's answer                   an announcement   nothing
    B's answer                   nothing           nothing
    its own new tags             an announcement   nothing
    B's answer                   A's tags          nothing
    an event                     an announcement   nothing
    an event, 2 minutes later    nothing           nothing

The second announcement tells B of the outage. The first does not, because A may be the one that is cut
off or overloaded. It would then get announcements from the whole pool, and lose the refutations that it
needs in that flood.

Gossip goes on as ever, also for news that an announcement has brought first, since Serf depends on it.
Silence here accuses nobody. These rules keep the news from doing harm:

* An announcement has no news. That follows only a message that has just come from the member, which
  sends none unless it lists us. So neither another pool at its address gets any, nor a process that has
  not joined.
* No suspicion and no verdict is passed on. From inside, a few members that are cut off look like
  survivors, and would confirm each other's suspicions.
* A member's alive message is passed on only if that member has answered too, so nobody is revived.
* A query is repeated only to a process that was in the pool when it was asked. A later one is not
  meant, and may have run it before a restart.
* An announcement says how long the outage still lasts, and never renews it. So announcements cannot
  keep each other going.

Serf and Consul answer no announcement. Intents are not passed on, so a force-leave
spreads only by gossip and push/pull. A survivor that misses a short-lived member's join never lists it.

The statistics count ``survivor_searches``, and the announcements as ``survivor_calls``.
`docs/reference/wire.md` also names them calls, to tell them from other uses of `Announce`.
"""

from functools import partial
from math import floor, inf
lazy from collections.abc import Hashable, Iterable

from gossip.serf.tags import is_capable
from gossip.swim.addresses.recipient_check import addressed_to
from gossip.swim.members import Status
from gossip.wire.limits import U32_MAX
from gossip.wire.messages import Dead, UserMessage
from gossip.wire.pull import Announce
lazy from gossip.serf.event_log.series_heads import SeriesHeads
lazy from gossip.serf.queries.outgoing import QueryManager
lazy from gossip.swim.members import Record
lazy from gossip.swim.membership import Membership

__all__ = ["Survivors"]

SEARCHED = 64
"""Members that a search tries. If nine in ten are dead, about six answer, and as many find us."""
FEW = 4
"""With fewer survivors than this, a node may be in a group that knows no others."""
SEARCHED_WIDELY = 1024
"""Members that are then tried. So are they for a query, which only its sender can repeat."""
FANOUT = 12
"""Survivors that get an announcement when there is news."""
MAX_CHANGES = 64
"""The latest changes of members that are passed on."""
MAX_EARLY = 512
"""Events and queries that are remembered until their gossip arrives."""
NO_OUTAGE = 1
"""The seconds in the announcement of a node that knows of no outage. It only asks for an answer."""

# These durations are multiples of the probe interval.
LASTS = 120
"""How long an outage lasts after its last sign: the longest suspicion, and the gossip to the dead."""
QUIET = 20
"""The time after its last sign from which it ends early, once no silent member gets gossip."""
RECENT = 10
"""How long a change of a member is news, and the pause between two searches for queries."""
GOSSIP_FIRST = 0.05
"""The wait between news and its announcements, in which gossip may bring it and spare a pull."""
ROUND_PAUSE = 0.2
"""The pause between two rounds of announcements."""


class Survivors:
    """The survivors that one node knows. It sends nothing unless there is an outage."""

    def __init__(
        self, membership: Membership, heads: SeriesHeads, queries: QueryManager, now: float
    ) -> None:
        self._local = membership.local
        self._sender = membership.sender
        self._interval = membership.config.probe_interval
        self._longest = LASTS * self._interval + membership.config.silence_grace
        self._heads = heads
        self._queries = queries
        self._transitions = membership.transitions
        self._joined_at = now  # when this process was last alone
        self._searched_at = -inf
        self._has_told_outage = False  # by the announcements of that search
        self._ends_at = -inf
        self._shared_at: dict[str, float] = {}  # when each survivor was last sent the changes
        self._changed_at: dict[str, float] = {}  # by member, the latest last
        self._early: dict[Hashable, None] = {}
        self._heard_at = self._announced_at = -inf
        self._searched_for_query_at = -inf
        self._is_round_due = self._has_news = False

    def known(self, now: float) -> list[Record]:
        """Return the survivors that are still listed as running. Without an outage, there are none."""
        return self._able_to_answer(self._shared_at) if now < self._ends_at else []

    # The outage

    def search(self, now: float) -> None:
        """Send some members an announcement. A prompt answer begins or prolongs an outage."""
        if not is_capable(self._local.own.info.meta):
            return
        self._local.stats["survivor_searches"] += 1
        former = self.known(now)
        self._shared_at.clear()  # they may have died since
        self._searched_at = now
        self._has_told_outage = self._remaining(now) > NO_OUTAGE
        targets = [*former, *self._local.table.choose(SEARCHED, self._may_answer)]
        self._announce(targets, now)
        if len(self._local.table) > SEARCHED:
            widen = partial(self._widen, {record.info.name for record in targets})
            self._local.timers.call_at(now + ROUND_PAUSE * self._interval, widen)

    def _widen(self, tried: set[str], now: float) -> None:
        if len(self.known(now)) < FEW:
            chosen = self._local.table.choose(SEARCHED_WIDELY, self._may_answer)
            self._announce((record for record in chosen if record.info.name not in tried), now)

    def _prolong(self, seconds: float, now: float) -> None:
        is_new = now >= self._ends_at
        self._ends_at = max(self._ends_at, now + min(seconds, self._longest))
        if is_new:
            self._shared_at.clear()
            self._plan_round(now)  # for the changes and queries that preceded it

    def _is_over(self, now: float) -> bool:
        """Whether the outage has run out, or has had no sign lately and gossip wastes no more copies."""
        is_recent = now < self._ends_at - self._longest + QUIET * self._interval
        if now >= self._ends_at:
            return True
        return not is_recent and not self._sender.dissemination.has_doubtful_target(now)

    def _remaining(self, now: float) -> int:
        return floor(max(self._ends_at - now, NO_OUTAGE))

    def hear(self, message: Announce, now: float) -> None:
        """Note an announcement or an answer, and send its sender the news."""
        record = self._local.table.get(message.sender)
        if not message.uptime or record is None or not self._may_answer(record):
            return
        self._heard_at = now
        if now < self._searched_at + self._interval:
            self._hear_in_search(record, now, is_answer=not message.outage)
        if message.outage:
            self._hear_announcement(record, message.outage, now)
        if now >= self._ends_at:
            return
        is_new = message.sender not in self._shared_at
        self._send_changes(record, now)
        self._queries.repeat_to(record, message.uptime / 1000, now)
        if is_new and message.sender in self._changes(now):
            self.note_change(record, now)  # only now may its alive message be passed on

    def _hear_announcement(self, sender: Record, outage: int, now: float) -> None:
        if outage > NO_OUTAGE:
            self._prolong(outage, now)
        self._send(sender, 0, now)

    def _hear_in_search(self, survivor: Record, now: float, *, is_answer: bool) -> None:
        """The silent members are not explained by a fault of our own, so there is an outage.

        A member that sends an announcement has seen the signs itself, and any other is told.
        """
        self._transitions.outage_watch.note_contact()
        self._prolong(inf, now)
        if is_answer and not self._has_told_outage and survivor.info.name not in self._shared_at:
            self._announce([survivor], now)

    # News

    def note_join(self, record: Record, now: float, *, is_return: bool) -> None:
        """Note that a member has joined or returned. No earlier query is meant for it.

        A return is news only at the member's seed. Otherwise all would send to all when a partition heals.
        """
        if self._local.table.alive <= 2:
            self._joined_at = now
        self._queries.repeat_none_to(record.info.name)
        if not is_return:
            self.note_change(record, now)

    def note_join_request(self, name: str, now: float) -> None:
        """Note that a member has joined through this node."""
        for record in self._able_to_answer([name]):
            self.note_change(record, now)

    def note_change(self, record: Record, now: float) -> None:
        """Note that a member has joined, left or changed its tags."""
        name = record.info.name
        self._changed_at.pop(name, None)
        self._changed_at[name] = now
        if len(self._changed_at) > MAX_CHANGES:
            del self._changed_at[next(iter(self._changed_at))]
        self.note_news(now)

    def forget_news(self) -> None:
        """Forget all news and survivors, because they are older than this node's clock says."""
        self._changed_at.clear()
        self._shared_at.clear()
        self._queries.stop_repeats()

    def note_news(self, now: float) -> None:
        """Send some survivors an announcement soon, if there is an outage."""
        self._has_news = now < self._ends_at
        self._plan_round(now)

    def _plan_round(self, now: float) -> None:
        if now < self._ends_at and not self._is_round_due:
            self._is_round_due = True
            after_pause = self._announced_at + ROUND_PAUSE * self._interval
            at = max(now + GOSSIP_FIRST * self._interval, after_pause)
            self._local.timers.call_at(at, self._announce_news)

    def _announce_news(self, now: float) -> None:
        self._is_round_due = False
        if self._is_over(now):
            self._ends_at = -inf
            return
        known = self.known(now)
        targets = self._local.rng.sample(known, min(FANOUT, len(known))) if self._has_news else []
        self._has_news = False
        unheard = (
            name
            for name, changed_at in self._changes(now).items()
            if name not in self._shared_at and changed_at >= self._announced_at
        )
        targets += self._able_to_answer(unheard)
        targets += self._lacking_queries(known, now)
        self._announced_at = now
        self._announce(targets, now)

    def _lacking_queries(self, known: list[Record], now: float) -> list[Record]:
        """Return the members that get an announcement because they may lack a query of ours."""
        owes_ack = self._queries.owes_ack
        if (
            self._queries.awaits_acks
            and now >= self._searched_for_query_at + RECENT * self._interval
        ):
            self._searched_for_query_at = now
            known = self._local.table.choose(SEARCHED_WIDELY, self._may_answer)
        return [record for record in known if owes_ack(record.info.name)]

    def _changes(self, now: float) -> dict[str, float]:
        oldest = now - RECENT * self._interval
        return {name: at for name, at in self._changed_at.items() if at >= oldest}

    # News that has overtaken its gossip

    def has_heard(self, now: float) -> bool:
        """Whether an announcement or an answer has come lately."""
        return now < self._heard_at + RECENT * self._interval

    def note_early(self, news: Hashable, now: float) -> None:
        """Note an event or a query that did not come by gossip, if an announcement may have brought it."""
        if self.has_heard(now):
            self._early[news] = None
            if len(self._early) > MAX_EARLY:
                del self._early[next(iter(self._early))]

    def take_early(self, news: Hashable) -> bool:
        """Whether this is the first gossiped copy of such news, which is still to be passed on."""
        is_early = news in self._early
        self._early.pop(news, None)
        return is_early

    # Sending

    def _may_answer(self, record: Record) -> bool:
        return not record.gone and record is not self._local.own and is_capable(record.info.meta)

    def _able_to_answer(self, names: Iterable[str]) -> list[Record]:
        records = map(self._local.table.get, names)
        return [record for record in records if record and self._may_answer(record)]

    def _announce(self, records: Iterable[Record], now: float) -> None:
        for record in dict.fromkeys(records):
            self._local.stats["survivor_calls"] += 1
            self._send(record, self._remaining(now), now)

    def _send(self, record: Record, outage: int, now: float) -> None:
        uptime = min(max(floor(1000 * (now - self._joined_at)), 1), U32_MAX)
        message = Announce(self._local.config.name, self._heads.digest, outage, uptime)
        parts = [addressed_to(record.info.name), UserMessage(message.encode()).encode()]
        self._sender.send_to(record, parts)

    def _send_changes(self, survivor: Record, now: float) -> None:
        """Send a survivor the changes that it has not been sent yet, the latest first."""
        since = self._shared_at.get(survivor.info.name, -inf)
        self._shared_at[survivor.info.name] = now
        names = [name for name, at in reversed(self._changes(now).items()) if at >= since]
        records = (one for one in map(self._local.table.get, names) if one and one is not survivor)
        self._sender.send_named(survivor, list(filter(None, map(self._news_of, records))))

    def _news_of(self, record: Record) -> bytes:
        name = record.info.name
        if record.status is Status.LEFT:
            return Dead(record.incarnation, name, name).encode()
        runs = record is self._local.own or name in self._shared_at
        return self._sender.alive_of(record) if runs and record.status is Status.ALIVE else b""
