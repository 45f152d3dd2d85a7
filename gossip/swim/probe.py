"""Failure detection: one member per interval is pinged, directly, through others, and over TCP.

    tick -> direct ping --ack--> alive                                  (SWIM section 3.1)
                 | no ack within probe_timeout
                 v
            indirect pings + TCP ping --any ack, or TCP answer--> alive
                 | nothing until interval * (awareness + 1) since the start
                 v
            suspect, unless we were stalled meanwhile

A helper whose indirect ping fails sends a nack. This shows that our network works, so our health
score is unchanged (Lifeguard). A refused TCP connection means that the process is gone, and
shortens the wait for indirect acks. A probe in flight during a stall is abandoned.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from gossip.swim.evidence import Path, Probe, Tcp, Way
from gossip.swim.exchange import Exchange, PingExchange
from gossip.swim.members import Record, Status
from gossip.swim.tcp_only import TcpOnly
from gossip.wire.address import format_address, is_usable
from gossip.wire.messages import Ack, IndirectPing, Nack, Ping, Suspect

if TYPE_CHECKING:
    from gossip.swim.membership import Membership
    from gossip.swim.timers import Timer
    from gossip.wire.address import Address

__all__ = ["MAX_RELAYED_PINGS", "Prober"]

MAX_RELAYED_PINGS = 1024
"""Pings in flight on behalf of others; further requests are dropped and counted."""
REFUSED_SHARE = 0.25
"""Fraction of the probe timeout still waited after a refused TCP ping."""
SEQUENCE_MASK = 2**32 - 1


class _Probe:
    """One probe round in flight."""

    __slots__ = (
        "deadline", "expected_nacks", "incarnation", "nacked", "nacks", "record", "relays",
        "seq_no", "started_at", "tcp", "timer",
    )  # fmt: skip

    def __init__(self, record: Record, seq_no: int, now: float, deadline: float) -> None:
        self.record = record
        self.incarnation = record.incarnation
        self.seq_no = seq_no
        self.started_at = now
        self.deadline = deadline
        self.expected_nacks = 0
        self.nacks = 0
        self.relays: dict[Address, str] = {}
        self.nacked: tuple[str, ...] = ()
        self.timer: Timer | None = None
        self.tcp: PingExchange | None = None


class _RelayedPing:
    """A ping sent because another member asked for it."""

    __slots__ = ("requester", "seq_no", "timer", "wants_nack")

    def __init__(self, requester: Address, seq_no: int, timer: Timer, *, wants_nack: bool) -> None:
        self.requester = requester
        self.seq_no = seq_no
        self.timer = timer
        self.wants_nack = wants_nack


class Prober:
    """Drives probes for a `Membership` and answers the probes of others."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._config = membership.config
        self._seq_no = 0
        self._probe: _Probe | None = None
        self._failed: _Probe | None = None  # kept for its late nacks
        self._tick: Timer | None = None
        self._tick_missed = False
        self._relayed: dict[int, _RelayedPing] = {}
        self.tcp_only = TcpOnly(membership)

    def start(self, now: float) -> None:
        """Begin probing, at a random phase so that members do not probe in step."""
        phase = self._membership.rng.random() * self._config.probe_interval
        self._tick = self._membership.timers.call_at(now + phase, self._on_tick)

    def stop(self) -> None:
        """Stop probing. Incoming pings are still answered."""
        self._membership.timers.cancel(self._tick)
        self.abandon()

    def abandon(self) -> None:
        """End the current probe without suspecting its target."""
        if self._probe is not None:
            self._finish(self._probe)

    # The probe round

    def _on_tick(self, now: float) -> None:
        interval = self._config.probe_interval
        self._tick = self._membership.timers.call_at(now + interval, self._on_tick)
        if self._probe is not None:
            self._tick_missed = True  # ticks coalesce, they do not pile up
        else:
            self._begin(now)

    def _begin(self, now: float) -> None:
        self._tick_missed = False
        membership = self._membership
        record = membership.next_to_probe(now)
        if record is None:
            return
        if membership.awareness.score:
            membership.meter.count("degraded_probe")
        interval = membership.awareness.scale(self._config.probe_interval)
        probe = self._probe = _Probe(record, self._next_seq_no(), now, now + interval)
        ping = self._ping(probe.seq_no, record.info.name)
        if record.status is Status.SUSPECT:
            # Include the suspicion, so that the member can refute it immediately.
            news = Suspect(record.incarnation, record.info.name, self._config.name)
            membership.send_to(record, [ping, news.encode()])
        else:
            membership.send(ping, record.info.address, now, record)
        probe.timer = membership.timers.call_at(now + self._config.probe_timeout, self._on_timeout)

    def _on_timeout(self, now: float) -> None:
        """No direct ack in time: ask others to ping, and try TCP."""
        probe = self._probe
        assert probe is not None  # noqa: S101 - the timer is cancelled with the probe
        membership, info = self._membership, probe.record.info
        peers = membership.table.choose(
            self._config.indirect_checks,
            lambda r: (
                r.status is Status.ALIVE and r is not probe.record and r is not membership.own
            ),
        )
        own = membership.own.info
        for peer in peers:
            nack = peer.info.protocol_max >= 4
            probe.expected_nacks += nack
            probe.relays[peer.info.address] = peer.info.name
            request = IndirectPing(
                probe.seq_no, info.addr, info.port, info.name, nack, own.addr, own.port, own.name
            )
            membership.send(request.encode(), peer.info.address, now, peer)
        if self._config.tcp_ping and info.protocol_max >= 3:
            message = self._ping(probe.seq_no, info.name)
            probe.tcp = PingExchange(
                membership, info.address, probe.deadline, message, probe.seq_no
            )
            probe.tcp.on_done(self._on_tcp_done)
            membership.dial(probe.tcp)
        probe.timer = membership.timers.call_at(probe.deadline, self._on_deadline)

    def _on_tcp_done(self, exchange: Exchange, now: float) -> None:
        """Shorten the wait for indirect acks if the target refused the connection."""
        probe = self._probe
        if probe is not None and probe.tcp is exchange and exchange.refused:
            sooner = now + self._config.probe_timeout * REFUSED_SHARE
            if sooner < probe.deadline:
                probe.deadline = sooner
                self._membership.timers.cancel(probe.timer)
                probe.timer = self._membership.timers.call_at(sooner, self._on_deadline)

    def _on_deadline(self, now: float) -> None:
        probe = self._probe
        assert probe is not None  # noqa: S101 - the timer is cancelled with the probe
        membership, record = self._membership, probe.record
        self._finish(probe)
        if probe.tcp is not None and probe.tcp.answered:
            membership.awareness.apply(-1)
            self.tcp_only.add(record.info.name, now)
            self._note_path(probe, Path.TCP, now)
        else:
            self.tcp_only.discard(record.info.name)
            membership.awareness.apply(self._health_penalty(probe))
            membership.stats["probes_failed"] += 1
            self._failed = probe
            self._note_path(probe, Path.NONE, now)
            self._note_failure(probe)
            membership.journal.learning(Way.PROBE)
            membership.handle_suspect(
                Suspect(probe.incarnation, record.info.name, self._config.name), None, now
            )
            membership.journal.learning(Way.TIMEOUT)  # for the other timers that are due
        self._catch_up(now)

    def _note_path(self, probe: _Probe, path: Path, now: float) -> None:
        meter = self._membership.meter
        if meter.enabled:
            meter.count("probe_" + path)
            meter.observe("probe", now - probe.started_at)
            self._membership.journal.probed(probe.record.info.name, path)

    def _note_failure(self, probe: _Probe) -> None:
        tcp = probe.tcp.failure if probe.tcp else Tcp.UNTRIED
        relays = tuple(probe.relays.values())
        evidence = Probe(probe.deadline - probe.started_at, tcp, relays, probe.nacked)
        self._membership.journal.unanswered(probe.record.info.name, probe.incarnation, evidence)

    @staticmethod
    def _health_penalty(probe: _Probe) -> int:
        """Return the health score penalty for a failed probe."""
        if probe.tcp is not None and probe.tcp.refused:
            return 0  # the target's machine answered, so our network works
        return max(probe.expected_nacks - probe.nacks, 0) if probe.expected_nacks else 1

    def _succeed(self, probe: _Probe, now: float) -> None:
        self._finish(probe)
        self._membership.awareness.apply(-1)
        self._catch_up(now)

    def _catch_up(self, now: float) -> None:
        if self._tick_missed:
            self._begin(now)

    def _finish(self, probe: _Probe) -> None:
        self._membership.timers.cancel(probe.timer)
        self._probe = None

    def _next_seq_no(self) -> int:
        self._seq_no = (self._seq_no + 1) & SEQUENCE_MASK
        return self._seq_no

    def _ping(self, seq_no: int, name: str) -> bytes:
        own = self._membership.own.info
        return Ping(seq_no, name, own.addr, own.port, own.name).encode()

    # Incoming messages

    def handle_ack(self, ack: Ack, source: Address, now: float) -> None:
        """Handle the first ack for our probe or for a relayed ping."""
        probe = self._probe
        if probe is not None and ack.seq_no == probe.seq_no:
            name = probe.record.info.name
            if now - probe.started_at <= self._config.probe_timeout:
                self.tcp_only.discard(name)
                self._membership.delegate.notify_ping_complete(
                    probe.record, max(now - probe.started_at, 0.0), ack.payload
                )
            self._note_path(probe, Path.RELAYED if source in probe.relays else Path.DIRECT, now)
            self._succeed(probe, now)
        elif (relayed := self._relayed.pop(ack.seq_no, None)) is not None:
            self._membership.timers.cancel(relayed.timer)
            answer = Ack(relayed.seq_no).encode()
            self._membership.send(answer, relayed.requester, now)
        else:
            self._membership.stats["acks_unexpected"] += 1

    def handle_nack(self, nack: Nack, source: Address) -> None:
        """A member that we asked could not reach the target either."""
        probe = self._probe
        if probe is not None and nack.seq_no == probe.seq_no:
            probe.nacks += 1
        else:
            self._membership.stats["nacks_unexpected"] += 1
            probe = self._failed  # too late for the health score, but still evidence
        if probe is not None and nack.seq_no == probe.seq_no:
            if (relay := probe.relays.get(source)) and relay not in probe.nacked:
                probe.nacked += (relay,)
            if probe is self._failed and probe.record.status is not Status.ALIVE:
                self._note_failure(probe)

    def handle_ping(self, ping: Ping, source: Address, now: float) -> None:
        """Answer a ping that is meant for us."""
        membership = self._membership
        if ping.node and ping.node != self._config.name:
            membership.stats["pings_for_another_name"] += 1
            return
        reply_to = _reply_address(ping.source_addr, ping.source_port, source)
        ack = Ack(ping.seq_no, membership.delegate.ack_payload()).encode()
        # Piggyback only for real members, or an impostor could use up the transmissions.
        piggyback = source == reply_to and membership.dissemination.pending
        member = membership.member_at(ping.source_node, source) if piggyback else None
        membership.send(ack, reply_to, now, member)

    def handle_indirect_ping(self, request: IndirectPing, source: Address, now: float) -> None:
        """Ping a third node for a member that cannot reach it."""
        membership = self._membership
        port = request.port or membership.own.info.port
        if not is_usable(request.target, port):
            membership.stats["addresses_refused"] += 1
            return
        if len(self._relayed) >= MAX_RELAYED_PINGS:
            membership.stats["relayed_pings_dropped"] += 1
            return
        requester = _reply_address(request.source_addr, request.source_port, source)
        seq_no = self._next_seq_no()
        expire = partial(self._expire_relayed, seq_no)
        timer = membership.timers.call_at(now + self._config.probe_timeout, expire)
        self._relayed[seq_no] = _RelayedPing(
            requester, request.seq_no, timer, wants_nack=request.nack
        )
        membership.send(self._ping(seq_no, request.node), format_address(request.target, port), now)

    def _expire_relayed(self, seq_no: int, now: float) -> None:
        relayed = self._relayed.pop(seq_no)
        if relayed.wants_nack:
            self._membership.send(Nack(relayed.seq_no).encode(), relayed.requester, now)


def _reply_address(addr: bytes, port: int, source: Address) -> Address:
    """Return the reply address from the message if usable, otherwise the packet's source."""
    return format_address(addr, port) if is_usable(addr, port) else source
