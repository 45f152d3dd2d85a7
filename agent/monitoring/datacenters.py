"""The state of the other datacenters, as the WAN pool shows it."""

import time
from datetime import UTC, datetime
from typing import Any, NamedTuple
lazy from collections.abc import Callable, Iterable

from agent.monitoring.conclusions import refused_join
from agent.pools.phrases import shorten
from agent.pools.servers import leader_of, raft_may_lead, server_of
from gossip.events import MemberStatus
from gossip.serf.tags import promise_in
from gossip.stories import Story
from gossip.swim.evidence import State
from gossip.wire.address import join_host_port
lazy from agent.decode import Body
lazy from agent.pools.pool import Pool
lazy from agent.pools.wan import WanPool
lazy from gossip.events import Member

__all__ = ["Datacenter", "Federation", "federation_of", "namesakes_of", "with_missed_seeds"]

MAX_NAMESAKES = 16
MAX_NAMESAKE = 200
"""Entries of `Federation.namesakes`, and the characters of one."""
MAX_TEXT = 600
"""Characters of an error or advice that a server has sent."""


class Datacenter(NamedTuple):
    """Another datacenter.

    Attributes:
        state: ``alive``, ``lost``, ``leaderless`` or ``left``. It is ``unreachable`` if a server
            got no answer from there.
        alive: with `failed`, the servers that the token may read; 0 if they are unknown.
        flaps: the highest count of a flapping server among those.
        port: with `error`, where and why requests to a server that is listed as alive fail. It is 0
            if the server does not show its WAN pool, so that an unreachable datacenter may be lost.
        expected: with `due` in RFC 3339, the absent server that has announced the earliest return.
        planned: a server is `expected`, and every failed one has announced a time that is not up.
        suspected: the WAN pool suspects all of its alive servers, as after a cut.
    """

    name: str
    state: str
    alive: int = 0
    failed: int = 0
    flaps: int = 0
    port: int = 0
    error: str = ""
    expected: str = ""
    due: str = ""
    planned: bool = False
    suspected: bool = False

    def render(self) -> dict[str, Any]:
        """Return the JSON."""
        return {key.capitalize(): value for key, value in self._asdict().items()}


class Federation(NamedTuple):
    """The other datacenters.

    Attributes:
        is_cut_off: a server cannot find its WAN pool.
        namesakes: name and address of the servers of our datacenter's name outside our LAN pool.
        refusal: why it is cut off, if a seed has answered its join.
    """

    datacenters: tuple[Datacenter, ...] = ()
    is_cut_off: bool = False
    namesakes: tuple[str, ...] = ()
    refusal: Story = Story("")

    def render(self) -> dict[str, Any]:
        """Return the JSON that `decode` reads."""
        datacenters = [one.render() for one in self.datacenters]
        data = {"Datacenters": datacenters, "CutOff": self.is_cut_off}
        if self.refusal.text:
            data |= {"Refusal": self.refusal.text, "Next": self.refusal.next}
        return data | {"Namesakes": list(self.namesakes)} if self.namesakes else data

    @classmethod
    def decode(cls, body: Body) -> Federation:
        """Read a server's answer. Raises `DecodeError`."""
        datacenters = tuple(
            Datacenter(
                one.text("Name"),
                one.text("State"),
                one.unsigned("Alive"),
                one.unsigned("Failed"),
                one.unsigned("Flaps"),
                one.unsigned("Port"),
                shorten(one.text("Error"), MAX_TEXT),
                shorten(one.text("Expected"), MAX_TEXT),
                shorten(one.text("Due"), MAX_TEXT),
                one.truth("Planned"),
                one.truth("Suspected"),
            )
            for one in body.objects("Datacenters")
        )
        refusal = Story(*(shorten(body.text(key), MAX_TEXT) for key in ("Refusal", "Next")))
        return cls(datacenters, body.truth("CutOff"), _bounded(body.texts("Namesakes")), refusal)


def federation_of(wan: Pool, own: str, shows: Callable[[str], bool]) -> Federation:
    """Describe all datacenters but `own`. Their states are public, as in ``/v1/status/leader``."""
    members, flapping = wan.cluster.members(), wan.history.flapping()
    # A server that left before this agent started is not listed, but may be expected, or late.
    departed = (departure.member for departure in wan.cluster.internals.departures())
    is_overdue = wan.absences.is_overdue
    members = [
        *members,
        *(one for one in departed if _time_left(wan, one) > 0 or is_overdue(one.name)),
    ]
    by_name: dict[str, list[Member]] = {}
    for member in members:
        by_name.setdefault(member.tags.get("dc", ""), []).append(member)
    by_name.pop(own, None)
    datacenters = []
    for name, servers in sorted(by_name.items()):
        shown = [one for one in servers if shows(one.name)]
        alive, failed = _count(shown, MemberStatus.ALIVE), _count(shown, MemberStatus.FAILED)
        flaps = max((flapping[one.name].count for one in shown if one.name in flapping), default=0)
        suspected = _are_suspected(wan, servers)
        datacenter = Datacenter(name, _state(servers), alive, failed, flaps, suspected=suspected)
        datacenters.append(_with_expected(datacenter, wan, servers, shown))
    # After a restart, the pool has no record of the servers that failed before.
    is_cut_off = wan.seeds.isolated and not _count(members, MemberStatus.FAILED)
    return Federation(tuple(datacenters), is_cut_off)


def _with_expected(
    datacenter: Datacenter, wan: Pool, servers: list[Member], shown: list[Member]
) -> Datacenter:
    returns = [(left, one.name) for one in shown if (left := _time_left(wan, one)) > 0]
    if not returns:
        return datacenter
    seconds, name = min(returns)
    due = datetime.fromtimestamp(round(time.time() + seconds), UTC)
    planned = all(_time_left(wan, one) > 0 for one in servers if one.status is MemberStatus.FAILED)
    return datacenter._replace(expected=name, due=f"{due:%Y-%m-%dT%H:%M:%SZ}", planned=planned)


def _time_left(wan: Pool, server: Member) -> float:
    """Return the seconds until a server is due back. They are positive only if it is expected."""
    if server.status is MemberStatus.ALIVE:  # the verdict comes seconds after an announced stop
        promise = promise_in(server.tags)
        return promise[0] if promise else 0.0
    return wan.absences.announced_until(server.name) - time.monotonic()


def with_missed_seeds(federation: Federation, wan: WanPool, *, may_name: bool) -> Federation:
    """Add the silent seed or the refused join that keeps this server from the other datacenters."""
    # The servers of one datacenter meet in the WAN pool too, so none of several is ever alone.
    if wan.cluster.internals.has_joined and wan.misses_all_datacenters:
        federation = federation._replace(is_cut_off=True)
    refusal = wan.seeds.recent_refusal
    if not (federation.is_cut_off and refusal and refusal.dialed):
        return federation
    story = refused_join("that server", refusal.dialed, refusal.reason, may_name=may_name)
    return federation._replace(refusal=story)


def namesakes_of(wan: WanPool, shows: Callable[[str], bool]) -> tuple[str, ...]:
    """Return `Federation.namesakes`."""
    shown = (one for one in wan.namesakes() if shows(one.name))
    return _bounded(f"{one.name} at {join_host_port(one.addr, one.port)}" for one in shown)


def _bounded(namesakes: Iterable[str]) -> tuple[str, ...]:
    return tuple(shorten(one, MAX_NAMESAKE) for one in sorted(namesakes)[:MAX_NAMESAKES])


def _state(servers: list[Member]) -> str:
    alive = [one for one in servers if one.status is MemberStatus.ALIVE]
    if not alive:
        return "lost" if _count(servers, MemberStatus.FAILED) else "left"
    is_led = leader_of(filter(None, map(server_of, alive))) or raft_may_lead(servers)
    return "alive" if is_led else "leaderless"


def _are_suspected(wan: Pool, servers: list[Member]) -> bool:
    alive = [one.name for one in servers if one.status is MemberStatus.ALIVE]
    return bool(alive) and all(wan.cluster.state_of(name) is State.SUSPECT for name in alive)


def _count(members: Iterable[Member], status: MemberStatus) -> int:
    return sum(member.status is status for member in members)
