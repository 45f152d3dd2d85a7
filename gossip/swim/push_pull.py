"""Push/pull: the full state exchange over TCP that joins pools and repairs missed gossip.

Members that a peer reports as dead or suspect only become suspect here, so they can refute.

An address may have passed to a node of another pool, and memberlist merges with whoever answers.
Here a remembered member must first answer a ping with its name, and a periodic exchange is refused
if it does not list the node that accepts it.
"""

from __future__ import annotations

from functools import partial
from math import ceil, log2
from typing import TYPE_CHECKING

from gossip.errors import JoinError
from gossip.swim.comeback import name_in_use
from gossip.swim.evidence import Tcp
from gossip.swim.exchange import PingExchange, PushPullExchange
from gossip.swim.members import NodeInfo, Record, Status
from gossip.wire.address import is_usable, join_host_port
from gossip.wire.messages import Alive, Dead, PushPull, PushPullNode, Suspect

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from gossip.swim.exchange import Exchange
    from gossip.swim.membership import Membership
    from gossip.swim.timers import Timer
    from gossip.wire.address import Address

__all__ = ["StateExchange", "push_pull_scale", "verify_versions"]

EXCHANGES_PER_JOIN = 8
"""Average number of extra exchanges in the whole pool when a member joins."""
EXCHANGES_PER_RETURN = 8.0
"""Average number of extra exchanges in the whole pool when a dead member returns."""
SETTLE_TIME = (0.25, 0.5)
"""After a join or a long stall, states are exchanged once more within these bounds, seconds."""


class StateExchange:
    """The push/pull side of a `Membership`: schedule, own state, merge."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._settling: Timer | None = None

    def start(self, now: float) -> None:
        """Begin the periodic exchanges, at a random phase."""
        interval = self._membership.config.push_pull_interval
        if interval:
            self._schedule(now + self._membership.rng.random() * interval)

    def settle(self, now: float) -> None:
        """Schedule an exchange with a random member.

        In a mass join, each node learns only of earlier arrivals from its seed, and gossip misses a
        few pairs per million. A second exchange finds them before the next interval.
        """
        self._settle(self.exchange_with_anyone, now)

    def learned(self, now: float) -> None:
        """Schedule an exchange, with a small probability, after learning of a member.

        When groups merge, a node can miss some of the many announcements. The probability keeps the
        pool's exchanges per join constant at any size. Very small pools need only gossip.
        """
        nodes = len(self._membership.table)
        if nodes > EXCHANGES_PER_JOIN and (
            self._membership.rng.random() * nodes < EXCHANGES_PER_JOIN
        ):
            self.settle(now)

    def returned(self, member: Record, now: float) -> None:
        """Schedule an exchange, with some probability, with a member that is no longer dead.

        After a partition, alive messages restore membership but carry no Lamport clocks. Events
        from the side that lags would be dropped as too old. The more members return, the likelier
        an exchange is.
        """
        if self._membership.rng.random() * len(self._membership.table) < EXCHANGES_PER_RETURN:
            self._settle(partial(self._exchange_with, member), now)

    def _settle(self, exchange: Callable[[float], None], now: float) -> None:
        if self._settling is None or not self._settling.pending:
            low, high = SETTLE_TIME
            at = now + low + (high - low) * self._membership.rng.random()
            self._settling = self._membership.timers.call_at(at, exchange)

    def _exchange_with(self, member: Record, now: float) -> None:
        if not self._membership.leaving and self._membership.is_reachable(member):
            self.dial(member.info.address, now, join=False)

    def dial(
        self, address: Address, now: float, *, join: bool, ignore_old: bool = False
    ) -> PushPullExchange:
        """Queue an exchange with the node at an address."""
        deadline = now + self._membership.config.tcp_timeout
        exchange = PushPullExchange(
            self._membership, address, deadline, join=join, ignore_old=ignore_old
        )
        self._membership.dial(exchange)
        return exchange

    def join_member(
        self,
        name: str,
        address: Address,
        on_done: Callable[[Exchange, float], None],
        now: float,
        *,
        pause: float = 0.0,
    ) -> Exchange:
        """Join through a remembered address, if the member of that name still answers there.

        The ping uses TCP whatever `Config.tcp_ping` says, so it passes wherever the push/pull can.
        Return its exchange. `on_done` gets the push/pull, or the ping if that failed. `pause`
        is the seconds between the two.
        """
        membership = self._membership
        seq_no = membership.prober.next_seq_no()
        deadline = now + membership.config.tcp_timeout
        ping = PingExchange(
            membership, address, deadline, membership.prober.ping(seq_no, name), seq_no
        )
        ping.on_done(partial(self._pinged, name, pause, on_done))
        membership.dial(ping)
        return ping

    def _pinged(
        self,
        name: str,
        pause: float,
        on_done: Callable[[Exchange, float], None],
        ping: Exchange,
        now: float,
    ) -> None:
        assert isinstance(ping, PingExchange)  # noqa: S101 - see join_member
        if ping.answered:
            join = partial(self._join, ping.address, on_done)
            if pause:
                self._membership.timers.call_at(now + pause, join)
            else:
                join(now)
            return
        self._membership.recipients.ping_failed(name, ping.failure)
        if ping.failure is Tcp.CLOSED:
            self._membership.stats["addresses_not_confirmed"] += 1
            self._membership.notice_refusal(
                f"not joining {join_host_port(*ping.address)}: it does not answer as {name!r};"
                " another node may have the address now, or its key or label differs",
                now,
            )
        on_done(ping, now)

    def _join(
        self, address: Address, on_done: Callable[[Exchange, float], None], now: float
    ) -> None:
        self.dial(address, now, join=True).on_done(on_done)

    def is_for_us(self, state: PushPull) -> bool:
        """Whether a dialer's state is a join, or comes from a node that knows our name."""
        name = self._membership.config.name
        return state.join or any(node.name == name for node in state.nodes)

    def own_state(self, *, join: bool) -> PushPull:
        """Return all records, including dead and left ones, with the delegate's state."""
        nodes = [
            PushPullNode(
                r.info.name, r.info.addr, r.info.port, r.info.meta, r.incarnation, r.status,
                r.info.vsn,
            )
            for r in self._membership.table
        ]  # fmt: skip
        return PushPull(join, nodes, self._membership.delegate.local_state(join=join))

    def merge(
        self, state: PushPull, now: float, *, join: bool, ignore_old: bool, dialed: bool
    ) -> None:
        """Validate and merge a peer's state.

        As in memberlist, a member that the delegate rejects fails a whole join. A periodic exchange
        skips only that member. If the state has this node at a former address, a join succeeds at
        once, and `gossip.swim.comeback` completes it when the name is free.

        Raises:
            JoinError: the state was rejected and nothing was merged.
        """
        membership = self._membership
        if state.skipped:
            membership.stats["records_skipped"] += state.skipped
        former = membership.comeback.find(state.nodes)
        try:
            verify_versions(state.nodes, membership.table)
            if join:
                self._verify_members(state.nodes, our_name_must_be_free=dialed and not former)
        except JoinError:
            membership.stats["merges_refused"] += 1
            raise
        # A node that joins us with our own name and ID is the one that has to wait.
        is_ours = dialed or not join or len(membership.table) == 1
        if (
            former
            and is_ours
            and membership.comeback.defers(
                former, state.nodes, now, joining=join and dialed, ignore_old=ignore_old
            )
        ):
            return
        membership.observe(state)
        for node in state.nodes:
            self._merge_node(node, now)
        if state.user_state:
            membership.delegate.merge_remote_state(
                state.user_state, now, join=join, ignore_old=ignore_old
            )
        if join and dialed:
            self.settle(now)

    def _verify_members(
        self, nodes: Sequence[PushPullNode], *, our_name_must_be_free: bool
    ) -> None:
        membership = self._membership
        own = membership.own.info
        newcomers: list[tuple[NodeInfo, int]] = []
        for node in nodes:
            port = node.port or own.port
            if not is_usable(node.addr, port):
                continue  # it is skipped by the merge too
            if node.name == own.name:
                elsewhere = (node.addr, port) != (own.addr, own.port)
                if our_name_must_be_free and elsewhere and node.state == Status.ALIVE:
                    # Joining anyway could make the other node shut down.
                    holder = NodeInfo(node.name, node.addr, port, node.meta, node.vsn)
                    raise JoinError(name_in_use(holder))
            elif not self._is_admitted(node, port):
                info = NodeInfo(node.name, node.addr, port, node.meta, node.vsn)
                newcomers.append((info, node.state))
        if newcomers and (reason := membership.delegate.admit(newcomers)):
            membership.notice(reason)
            raise JoinError(reason)

    def _is_admitted(self, node: PushPullNode, port: int) -> bool:
        record = self._membership.table.get(node.name)
        return (
            record is not None
            and record.info.lives_at(node.addr, port)
            and (node.meta, node.vsn) == (record.info.meta, record.info.vsn)
        )

    def _merge_node(self, node: PushPullNode, now: float) -> None:
        membership = self._membership
        match node.state:
            case Status.ALIVE:
                port = node.port or membership.own.info.port
                alive = Alive(node.incarnation, node.name, node.addr, port, node.meta, node.vsn)
                membership.handle_alive(alive, None, now)
            case Status.LEFT:
                membership.handle_dead(Dead(node.incarnation, node.name, node.name), None, now)
            case Status.DEAD | Status.SUSPECT:
                accuser = membership.config.name
                suspect = Suspect(node.incarnation, node.name, accuser)
                membership.handle_suspect(suspect, None, now)
            case _:
                membership.stats["states_refused"] += 1

    def _schedule(self, at: float) -> None:
        self._membership.timers.call_at(at, self._on_interval)

    def _on_interval(self, now: float) -> None:
        self.exchange_with_anyone(now)
        membership = self._membership
        nodes = len(membership.table)
        self._schedule(now + membership.config.push_pull_interval * push_pull_scale(nodes))

    def exchange_with_anyone(self, now: float) -> None:
        """Exchange states with a random alive member now."""
        membership = self._membership
        if not membership.leaving:
            for record in membership.table.choose(1, membership.is_reachable):
                self.dial(record.info.address, now, join=False)


def push_pull_scale(nodes: int) -> int:
    """Return the interval multiplier for a cluster of this size (memberlist's pushPullScale)."""
    return 1 if nodes <= 32 else ceil(log2(nodes) - 5) + 1


def verify_versions(remote: Sequence[PushPullNode], local: Iterable[Record]) -> None:
    """Check that every member speaks protocol versions that all alive members support.

    As in memberlist, one incompatible record fails the merge, even that of a dead node.

    Raises:
        JoinError: naming the member and its versions.
    """
    alive = {node.vsn for node in remote if node.state == Status.ALIVE and len(node.vsn) >= 6}
    alive.update(record.info.vsn for record in local if record.status is Status.ALIVE)
    if not alive:
        return  # this node is leaving and all others are gone
    limits = (
        max(vsn[0] for vsn in alive), min(vsn[1] for vsn in alive),
        max(vsn[3] for vsn in alive), min(vsn[4] for vsn in alive),
    )  # fmt: skip
    lowest, highest, serf_lowest, serf_highest = limits
    # Check remote members first so that the error names one. Ours are mutually compatible.
    spoken = [(node.vsn, node.name) for node in remote]
    spoken += [(record.info.vsn, record.info.name) for record in local]
    for vsn, name in spoken:
        current, serf_current = (vsn[2], vsn[5]) if len(vsn) >= 6 else (0, 0)
        if not lowest <= current <= highest or not serf_lowest <= serf_current <= serf_highest:
            raise JoinError(
                f"member {name!r} speaks memberlist {current} and Serf {serf_current}, the pool "
                f"understands {lowest} to {highest} and {serf_lowest} to {serf_highest}"
            )
