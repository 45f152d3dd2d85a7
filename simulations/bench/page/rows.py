"""The figures that the page and the README show."""

from dataclasses import dataclass, replace

from simulations.bench.plan_size import SIZES
from simulations.bench.silence import DEATHS

__all__ = ["NAMES", "OURS", "PAIRED", "PER_CPU", "SPREAD", "TABLES", "Row", "Table"]

NAMES = {
    "node": "the library",
    "agent": "the agent",
    "serf": "Serf",
    "consul": "Consul",
    "grace": "ours, with a grace of 3 s",
    "lifeguard": "`lifeguard`",
    "simulator": "the simulator",
}
OURS = ("node", "agent", "grace")


@dataclass(frozen=True)
class Row:
    """One figure.

    Attributes:
        label: ends with the unit.
        part: the part that measures it.
        key: ``figure.quantity`` in that part's report.
        scale: converts the report's unit to the label's.
        above: whether higher is better.
        without: the systems to which the figure does not apply.
    """

    label: str
    part: str
    key: str
    scale: float = 1
    above: bool = False
    without: tuple[str, ...] = ()


@dataclass(frozen=True)
class Table:
    """Rows with one column for each system. `ratio` adds the first divided by the second."""

    head: str
    systems: tuple[str, ...]
    rows: tuple[Row, ...]
    ratio: bool = False


_GOSSIP, _API = ("node", "agent", "serf"), ("agent", "consul")
_MEMORY = Row("resident memory, MiB", "idle", "idle.rss")
_CPU = Row("CPU, ms per minute", "idle", "idle.cpu", 1000)
SPREAD = Row("an event reaches all of 30 members, ms", "spread", "spread.all")
_DETECT = Row("all notice a killed process (up to 20 members), s", "detect", "detect.all")
_POWER = Row("all notice that a machine has lost power (up to 20 members), s", "power", "power.all")
_BURST = Row("a burst of 1,000 events: delivered, %", "burst", "burst.delivered", above=True)
PER_CPU = tuple(
    Row(label, part, f"{case}.core", above=True)
    for label, part, case in (
        ("list the members", "http", "members"),
        ("ten instances with their checks", "http", "health"),
        ("fire an event", "http", "fire"),
        ("fire an event over HTTPS", "https", "fire-https"),
        ("read a key", "http", "kv-get"),
        ("write a key, synced to disk", "http", "kv-put"),
        ("DNS: one service", "dns", "server"),
        ("DNS: the same through a client", "dns", "client"),
        ("DNS: 900 services in turn", "dns", "server-many"),
    )
)
_MEMBER = (
    _MEMORY,
    Row("memory with shared pages divided, MiB", "idle", "idle.pss"),
    _CPU,
    Row("UDP packets sent per second", "idle", "idle.packets"),
    Row("UDP bytes sent per second", "idle", "idle.bytes"),
    Row("TCP bytes sent per second", "idle", "idle.tcp"),
    Row("from its start to its first answer, ms", "start", "start.start", 1000),
)
_AGED = (Row("UDP and TCP bytes sent per second", "aged", "aged.sent"),)
_NEWS = (
    SPREAD,
    Row("the sender has receipts from all 30, ms", "receipts", "receipts.all", without=("node",)),
    _DETECT,
    Row("CPU per event at a receiver among 12, ms", "lone", "lone.cpu"),
    Row("packets per event and member among 12", "lone", "lone.packets"),
)
_OUTAGES = (
    _POWER,
    Row("healed partitions that caused a false failure, %", "cut", "cut.cuts"),
    Row("false failures, summed over all members and partitions", "cut", "cut.false"),
)
_SLOWEST = Row("the slowest of eight events does, s", "blackout", "blackout.slowest")
_BLACKOUT = (Row("an event reaches all survivors, s", "blackout", "blackout.all"), _SLOWEST)
_STALLED = (Row("it announces a killed process, s", "stalled", "stalled.announced"),)
_SILENCE = tuple(
    Row(label, "silence", f"silence at {size}.{quantity}", above=quantity == "tolerated")
    for size, deaths in DEATHS.items()
    for label, quantity in (
        (f"{size:,} members: all announce it (median of {deaths} runs), s", "all"),
        (f"{size:,} members: tolerated silence, s", "tolerated"),
    )
)
_STRESS = (
    Row("10 % loss: p99 of delivery, ms", "loss", "loss10.p99"),
    Row("10 % loss: deliveries missing", "loss", "loss10.lost"),
    Row("30 % loss: p99 of delivery, ms", "loss", "loss.p99"),
    Row("30 % loss: deliveries missing", "loss", "loss.lost"),
    _BURST,
    Row("the last of these deliveries, s", "burst", "burst.last"),
    Row(
        "a member was down for 2,000 events: missing 5 s after its restart",
        "return",
        "return.lost",
        without=("node",),
    ),
)
_LIST = (
    Row("the list, unchanged", "list", "events.core", above=True),
    Row("one of 200 blocking queries that an event ends", "list", "watch-events.core", above=True),
)
_WAITING = (
    Row("1,000 have a changed check, p99, ms", "http", "wake-health.p99"),
    Row("a write ends 10,000: longest pause, ms", "blocking", "kv.ack"),
    Row("10,000 clients disconnect: longest pause, ms", "blocking", "close.ack"),
)
_CROWD = tuple(
    Row(label, "crowd", f"{figure} at 1000.{quantity}")
    for label, figure, quantity in (
        ("resident memory, MiB", "join", "later"),
        ("CPU of its join, ms", "join", "cpu"),
        ("UDP sent after its join, kB per second", "join", "bytes"),
        ("CPU of the member list after a change, ms", "list", "cpu"),
        ("longest pause during its join, ms", "join", "pause"),
        ("longest pause while 30 join through it, ms", "seed", "pause"),
    )
)
_EXCHANGE = (
    Row("among 1,000 members, ms", "crowd", "pushpull at 1000.cpu"),
    Row("among 5,000 members, ms", "exchange", "pushpull at 5000.cpu"),
)
_ROLLOUT = tuple(
    Row(f"{size:,} members: {label}", "rollout", f"rollout at {size}.{quantity}")
    for label, quantity in (
        ("CPU of the firing agent per member, ms", "each"),
        ("time of the command, s", "time"),
    )
    for size in (100, 1000)
)
_SERVERS = tuple(
    Row(label, "servers", key, above=key.endswith(".rate"))
    for label, key in (
        ("writes per second, one client", "write-leader-1.rate"),
        ("writes per second, 32 clients", "write-leader-32.rate"),
        ("`?consistent` reads per second at a follower, 32 clients", "consistent-follower-32.rate"),
        ("the leader is killed: longest time without writes, s", "kill-leader.gap"),
        ("until another leads, s", "kill-leader.election"),
    )
)
_ETCD = Row(
    "etcd's leader is killed: longest time without writes, s",
    "servers",
    "kill-etcd.gap",
    without=("consul",),
)
_PLANS = tuple(
    Row(f"{size:,} nodes: {label}", "plans", f"plan at {size}.{quantity}")
    for label, quantity in (("CPU, s", "cpu"), ("peak of resident memory, MiB", "memory"))
    for size in SIZES
)
_HEADLINES = (
    SPREAD,
    _BURST,
    _DETECT,
    replace(_POWER, without=("node",)),
    replace(
        _SLOWEST,
        label="24 of 30 lose power: the slowest event reaches all survivors, s",
        without=("node",),
    ),
    replace(_MEMORY, label="resident memory of an idle member, MiB"),
    replace(_CPU, label="CPU of an idle member, ms per minute"),
)
PAIRED = (*_HEADLINES, *(row for row in PER_CPU if row.key == "fire.core"))
"""The rows that ``-paired`` compares with the last release."""
TABLES = {
    "member": Table("an idle member among ten", (*_GOSSIP, "consul"), _MEMBER),
    "aged": Table("an idle member among five, after 520 events", _API, _AGED),
    "news": Table("in a healthy pool", _GOSSIP, _NEWS),
    "stress": Table("under stress", _GOSSIP, _STRESS),
    "outages": Table("in an outage", ("agent", "serf"), _OUTAGES),
    "blackout": Table("24 of 30 members lose power", ("agent", "serf"), _BLACKOUT),
    "stalled": Table("one of three members keeps stalling", ("agent", "serf"), _STALLED),
    "silence": Table("one machine loses power", ("grace", "lifeguard"), _SILENCE),
    "requests": Table("answers per CPU second", _API, PER_CPU),
    "list": Table("the list of 256 events: answers per CPU second", _API, _LIST),
    "waiting": Table("blocking queries", _API, _WAITING),
    "crowd": Table("a client among 1,000 members", _API, _CROWD),
    "exchange": Table("CPU of an exchange of the whole state", _API, _EXCHANGE, ratio=True),
    "rollout": Table("`gossip event -batch=10`", ("agent",), _ROLLOUT),
    "servers": Table("three servers", _API, (*_SERVERS, _ETCD)),
    "plans": Table("one kill in 10 s of virtual time", ("simulator",), _PLANS),
    "headlines": Table("on one machine", _GOSSIP, _HEADLINES),
}
"""The tables by the name in their marker."""
