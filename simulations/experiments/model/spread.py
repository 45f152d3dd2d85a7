"""A NumPy model of one broadcast spreading through up to a million members.

A member forwards the broadcast by the rules of `gossip.swim.dissemination` and
`gossip.swim.broadcast`. Most copies leave immediately. The last quarter leaves at the 200 ms ticks
or piggybacks on pings and acks. Without `Config.eager` no copy leaves immediately, as in
memberlist. A member that hears the broadcast from many peers sends one copy fewer. Every copy has a
latency and may be lost. An eager user event follows `gossip.serf.user_events.neighbors` instead,
except at its origin. Pulls are not modelled.

Time advances in bins no longer than the shortest latency. A packet always arrives in a later bin,
so each bin can be computed as one batch without losing accuracy.

The model simplifies the core in two ways. A member's targets form an arithmetic progression.
Targets that already sent the broadcast are skipped at random instead of being tracked.
"""

from dataclasses import dataclass
from math import ceil, floor, inf
lazy from collections.abc import Callable

import numpy as np
lazy import numpy.typing as npt

from gossip.serf.user_events.neighbors import neighbor_count
from gossip.swim.broadcast import EVIDENCE_LEAST, EVIDENCE_SHARE, MAX_KNOWN, retransmit_limit
from gossip.swim.dissemination import KEPT_SHARE, TAIL_TICKS
lazy from gossip.config import Config

type Floats = npt.NDArray[np.float64]
type Members = npt.NDArray[np.int32]

__all__ = ["Pool", "Spread", "quantile", "spread"]

CHUNK = 100_000
"""The batch size for choosing targets. It bounds memory use."""
LEAST_MEMBERS = 8
"""In smaller pools it matters who sent each copy, which the model does not track."""
PATIENCE = 60.0
"""Seconds after which the model abandons a broadcast."""


@dataclass(frozen=True, kw_only=True)
class Pool:
    """A converged pool and its network.

    Attributes:
        members: the pool size, at least `LEAST_MEMBERS`.
        config: the settings of every member. The name is ignored.
        latency: mean one-way seconds. Each packet takes 0.5 to 1.5 times this.
        loss: the probability that a packet is lost.

    Raises:
        ValueError: a value is out of its range.
    """

    members: int
    config: "Config"
    latency: float = 0.0005
    loss: float = 0.0

    def __post_init__(self) -> None:
        if not LEAST_MEMBERS <= self.members <= 2**31 - 1:
            raise ValueError(f"members {self.members} is not between {LEAST_MEMBERS} and 2**31 - 1")
        if not 0 <= self.loss < 1:
            raise ValueError(f"loss {self.loss} is not between 0 and 1")
        if not 1e-6 <= self.latency <= self.config.gossip_interval:
            raise ValueError(
                f"latency {self.latency} s is not between 1e-6 s and the gossip interval, "
                f"{self.config.gossip_interval} s"
            )


@dataclass(slots=True)
class Spread:
    """The outcome of one broadcast.

    Attributes:
        known_at: each member's arrival time in seconds, or infinity if never reached.
        packets: the gossip packets sent for it.
        copies: all copies sent, including piggybacked ones.
    """

    known_at: Floats
    packets: int = 0
    copies: int = 0


def quantile(times: Floats, share: float) -> float:
    """When this share of the members knew, rounded up to a whole member."""
    place = max(ceil(share * len(times)) - 1, 0)
    return float(np.partition(times, place)[place])


def spread(
    pool: Pool,
    sources: Floats,
    rng: np.random.Generator,
    *,
    about_member: bool = False,
    to_the_last_copy: bool = False,
    on_progress: Callable[[str], object] = lambda _step: None,
) -> Spread:
    """Model one broadcast, reporting progress to `on_progress` at every tick.

    `sources` has the time in seconds at which each member originates the broadcast, or infinity.
    It is a user event, or with `about_member` news of a member.
    Counting stops once every member has it. With `to_the_last_copy`, it continues until all copies
    are sent.
    """
    return _Spreading(pool, sources, rng, about_member=about_member).run(
        to_the_last_copy=to_the_last_copy, on_progress=on_progress
    )


@dataclass(slots=True)
class _Flight:
    """A batch of packets in flight."""

    targets: Members
    senders: Members
    times: Floats


class _Phases:
    """Periodic timers with a random phase per member, indexed by bin."""

    def __init__(self, members: int, period: int, rng: np.random.Generator) -> None:
        self._period = period
        self.phase = rng.integers(0, period, members, dtype=np.int32)
        self._order = np.argsort(self.phase, kind="stable").astype(np.int32)
        self._starts = np.searchsorted(self.phase[self._order], np.arange(period + 1))

    def due(self, number: int) -> Members:
        """The members whose timer is due in a bin."""
        phase = number % self._period
        return self._order[self._starts[phase] : self._starts[phase + 1]]


class _Spreading:
    """One broadcast on its way, advanced bin by bin."""

    def __init__(
        self, pool: Pool, sources: Floats, rng: np.random.Generator, *, about_member: bool
    ) -> None:
        members, config = pool.members, pool.config
        self._pool = pool
        self._rng = rng
        self._limit = retransmit_limit(config.retransmit_mult, members)
        self._eager = self._limit - ceil(self._limit / KEPT_SHARE) if config.eager else 0
        is_queued = about_member or not config.eager
        self._neighbors = 0 if is_queued else neighbor_count(self._limit, members)
        self._evidence = max(ceil(self._limit * EVIDENCE_SHARE), EVIDENCE_LEAST)
        self._period = ceil(config.gossip_interval / (pool.latency / 2))
        self._bin = config.gossip_interval / self._period
        self._ticks = _Phases(members, self._period, rng)
        self._probes = _Phases(members, max(round(config.probe_interval / self._bin), 1), rng)
        self._flights: dict[int, list[_Flight]] = {}
        self._pings: dict[int, list[_Flight]] = {}
        self._left = np.zeros(members, np.int16)
        """Copies that each member has still to send."""
        self._sending = 0
        """Members with copies left."""
        self._heard = np.zeros(members, np.int16)
        self._first_tick = np.zeros(members, np.int32)
        self._result = Spread(np.full(members, inf))
        learning = np.flatnonzero(np.isfinite(sources)).astype(np.int32)
        self._bin_now = floor(float(np.min(sources[learning])) / self._bin)
        self._unknowing = members
        nobody = np.full(len(learning), -1, np.int32)
        self._book(self._flights, _Flight(learning, nobody, sources[learning]), self._bin_now)

    def run(self, *, to_the_last_copy: bool, on_progress: Callable[[str], object]) -> Spread:
        """Advance until nothing happens any more, or everybody has it."""
        first = self._bin_now
        give_up = first + round(PATIENCE / self._bin)
        while self._bin_now < give_up and (self._flights or self._sending):
            if not self._unknowing and not to_the_last_copy:
                break
            self._learn(self._flights.pop(self._bin_now, []))
            self._answer(self._pings.pop(self._bin_now, []))
            self._tick()
            self._probe()
            self._bin_now += 1
            if (self._bin_now - first) % self._period == 0:
                on_progress(f"second {(self._bin_now - first) * self._bin:.1f}, {self._progress()}")
        return self._result

    def _progress(self) -> str:
        members = self._pool.members
        if self._unknowing:
            return f"known to {members - self._unknowing:,} of {members:,}"
        return f"known to all, {self._sending:,} members still send copies"

    # Receiving

    def _learn(self, flights: list[_Flight]) -> None:
        """Deliver copies. The first informs a member, and all count as evidence of spread."""
        if not flights:
            return
        targets = np.concatenate([flight.targets for flight in flights])
        senders = np.concatenate([flight.senders for flight in flights])
        times = np.concatenate([flight.times for flight in flights])
        if len(targets) > self._pool.members // 4:
            self._heard += np.bincount(targets[senders >= 0], minlength=len(self._heard)).astype(
                np.int16
            )
        else:
            np.add.at(self._heard, targets[senders >= 0], 1)
        known_at = self._result.known_at
        fresh = np.flatnonzero(np.isinf(known_at[targets]))
        if len(fresh):
            fresh = fresh[np.argsort(times[fresh], kind="stable")]
            news, first = np.unique(targets[fresh], return_index=True)
            first = fresh[first]
            known_at[news] = times[first]
            self._unknowing -= len(news)
            if self._neighbors:
                is_origin = senders[first] < 0
                self._forward(news[~is_origin], senders[first[~is_origin]])
                news, first = news[is_origin], first[is_origin]
            self._left[news] = self._limit
            self._sending += len(news)
            self._begin(news, senders[first], times[first])
        self._believe(targets)

    def _believe(self, targets: Members) -> None:
        """Cancel one copy at members that heard the broadcast from enough peers."""
        convinced = self._heard[targets] >= self._evidence
        if not convinced.any():
            return
        members = np.unique(targets[convinced])
        members = members[self._left[members] > 0]
        self._take(members, 1)
        self._heard[members] = -(2**14)  # once

    def _begin(self, members: Members, sources: Members, times: Floats) -> None:
        """Send the eager copies of newly informed members and choose their first tick."""
        first_tick = np.full(len(members), self._bin_now + 1, np.int32)
        if self._eager:
            waits = self._rng.integers(1, TAIL_TICKS + 1, len(members), dtype=np.int32)
            first_tick += waits * np.int32(self._period)
            for start in range(0, len(members), CHUNK):
                part = slice(start, start + CHUNK)
                self._send(members[part], sources[part], times[part], self._eager)
            self._take(members, self._eager)
        self._first_tick[members] = first_tick

    # Sending

    def _forward(self, members: Members, sources: Members) -> None:
        """Send a copy to each neighbor of these members, except to its entry in `sources`."""
        for step in range(1, self._neighbors + 1):
            targets = (-self._neighbors * members.astype(np.int64) - step) % self._pool.members
            good = (targets != members) & (targets != sources)
            senders = members[good]
            self._result.packets += len(senders)
            times = self._result.known_at[senders]
            self._launch(targets[good].astype(np.int32), senders, times, self._flights)

    def _send(self, members: Members, known: Members, times: Floats, most: int) -> None:
        """Send `most` copies from each member, skipping itself and its entry in `known`."""
        size, count = self._pool.members, len(members)
        rng = self._rng
        start = rng.integers(0, size, count)
        step = rng.integers(1, size, count)
        while len(short := np.flatnonzero(size // np.gcd(step, size) < most + 2)):
            step[short] = rng.integers(1, size, len(short))
        targets = (start[:, None] + step[:, None] * np.arange(most + 2)) % size
        good = (targets != members[:, None]) & (targets != known[:, None])
        good &= np.cumsum(good, axis=1) <= most
        rows, columns = np.nonzero(good)
        self._result.packets += len(rows)
        self._launch(
            targets[rows, columns].astype(np.int32), members[rows], times[rows], self._flights
        )

    def _launch(
        self,
        targets: Members,
        senders: Members,
        times: Floats,
        calendar: dict[int, list[_Flight]],
    ) -> None:
        """Apply loss and latency, and schedule the surviving packets."""
        if calendar is self._flights:
            self._result.copies += len(targets)
        if self._pool.loss:
            arrive = self._rng.random(len(targets)) >= self._pool.loss
            targets, senders, times = targets[arrive], senders[arrive], times[arrive]
        delays = self._pool.latency * (0.5 + self._rng.random(len(targets)))
        self._book(calendar, _Flight(targets, senders, times + delays), self._bin_now + 1)

    def _book(self, calendar: dict[int, list[_Flight]], flight: _Flight, earliest: int) -> None:
        """Sort arrivals into bins. `earliest` stops rounding from selecting the current bin."""
        bins = np.maximum(np.floor(flight.times / self._bin).astype(np.int64), earliest)
        for number in np.unique(bins):
            here = bins == number
            calendar.setdefault(int(number), []).append(
                _Flight(flight.targets[here], flight.senders[here], flight.times[here])
            )

    def _take(self, members: Members, copies: int) -> None:
        left = self._left[members]
        left -= copies
        np.maximum(left, 0, out=left)
        self._left[members] = left
        self._sending -= int(np.count_nonzero(left == 0))

    def _not_known(self, members: Members) -> npt.NDArray[np.bool_]:
        """Draw, per member, whether a random target has not already sent it the broadcast."""
        heard = self._heard[members].astype(np.float64)
        heard[heard < 0] += 2**14 + self._evidence
        share = np.minimum(heard, MAX_KNOWN) / (self._pool.members - 1)
        unknown: npt.NDArray[np.bool_] = self._rng.random(len(members)) >= share
        return unknown

    # Timers

    def _tick(self) -> None:
        """The gossip tick: a few more copies."""
        if not self._sending:
            return
        due = self._ticks.due(self._bin_now)
        if not len(due):
            return
        due = due[(self._left[due] > 0) & (self._first_tick[due] <= self._bin_now)]
        now = self._bin_now * self._bin
        for _ in range(self._pool.config.gossip_nodes):
            due = due[self._left[due] > 0]
            if not len(due):
                return
            sending = due[self._not_known(due)]
            self._result.packets += len(sending)
            times = np.full(len(sending), now)
            self._launch(self._others(sending), sending, times, self._flights)
            self._take(sending, 1)

    def _probe(self) -> None:
        """Send the due pings, with piggybacked copies."""
        if not self._sending:
            return
        due = self._probes.due(self._bin_now)
        if not len(due):
            return
        targets = self._others(due)
        times = np.full(len(due), self._bin_now * self._bin)
        self._launch(targets, due, times, self._pings)
        self._ride(due, targets, times)

    def _answer(self, pings: list[_Flight]) -> None:
        """Send acks with piggybacked copies."""
        for ping in pings:
            self._ride(ping.targets, ping.senders, ping.times)

    def _ride(self, members: Members, targets: Members, times: Floats) -> None:
        """Piggyback a copy on each packet whose sender has one left."""
        chosen = np.flatnonzero((self._left[members] > 0) & self._not_known(members))
        if len(chosen):
            # A member that acks two pings in one bin piggybacks on only one.
            members, first = np.unique(members[chosen], return_index=True)
            targets, times = targets[chosen[first]], times[chosen[first]]
            self._launch(targets, members, times, self._flights)
            self._take(members, 1)

    def _others(self, members: Members) -> Members:
        """A random other member for each."""
        size = self._pool.members
        step = self._rng.integers(1, size, len(members))
        return ((members + step) % size).astype(np.int32)
