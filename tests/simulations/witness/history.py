"""What the witness saw: the state of all nodes after each change of one of them."""

from bisect import bisect_right
from dataclasses import dataclass, field, replace

ALIVE, LEAVING, LEFT, FAILED = 1, 2, 3, 4
WAN = "WAN"
ROUNDING = 1e-9
"""Times are sums of floats near 1000, so equal ones differ by a little."""
INSTANT = 1e-5
"""Changes within this many seconds are simultaneous. The kill of a virtual agent takes 2 µs."""


@dataclass(frozen=True)
class Event:
    """A user event, as the plan fired it."""

    id: str
    name: str
    payload: str


@dataclass(frozen=True)
class Process:
    """One process of a node at one moment."""

    began: float
    tables: dict[str, dict[str, int]] = field(default_factory=dict)
    """The status of each member, by pool. Without datacenters, the only pool is ""."""
    addresses: dict[str, bytes] = field(default_factory=dict)
    """Where it lists each member. Only the core can change an address."""
    events: tuple[Event, ...] = ()
    is_leaving: bool = False
    """Only in the core. An agent counts as stopped as soon as it is told to leave."""

    def status_of(self, member, pool):
        return self.tables.get(pool, {}).get(member)


@dataclass(frozen=True)
class Moment:
    at: float
    nodes: dict[str, Process | None]
    """All nodes so far, in the order of their first start. None stands for a stopped one."""

    def staying(self):
        """Return the processes that have not begun to leave. The figures count only these."""
        return {name: one for name, one in self.nodes.items() if one and not one.is_leaving}


@dataclass(frozen=True)
class Failure:
    """A node began to list a member as failed."""

    moment: Moment
    pool: str
    by: str
    member: str
    status_before: int | None


class History:
    """The taps write it, and the judges read it. Times are the plan's seconds."""

    def __init__(self, plan):
        self.plan = plan
        self.has_agents = "datacenters" in plan
        self.moments = []
        self._step_starts = {}
        """The index of the last moment before each step, by the step's number."""
        self.stops = []
        """The time, the node, and whether it was leaving, for each process that stopped."""
        self.heals = []
        """The time of each heal, with the final one."""

    # Writing

    @property
    def latest(self):
        return self.moments[-1].nodes

    def begin(self, processes):
        self.moments.append(Moment(0.0, processes))

    def note_step(self, number):
        self._step_starts[number] = len(self.moments) - 1

    def note_start(self, name, at):
        self.moments.append(Moment(at, {**self.latest, name: Process(at)}))

    def note_state(self, name, at, **state):
        process = replace(self.latest[name], **state)
        if process != self.latest[name]:
            self.moments.append(Moment(at, {**self.latest, name: process}))

    def note_stop(self, name, at, *, has_left):
        self.stops.append((at, name, has_left))
        self.moments.append(Moment(at, {**self.latest, name: None}))

    def forget_since(self, second, *, keep):
        del self.moments[max(keep, self.index_at(second - INSTANT) + 1) :]

    # Reading

    def steps(self, *actions):
        """Return the number and the table of each step with one of these actions."""
        return [(n, step) for n, step in enumerate(self.plan["steps"]) if step["do"] in actions]

    def index_at(self, second):
        return bisect_right(self.moments, second, key=lambda moment: moment.at) - 1

    def after(self, second):
        """Return the state once everything of this instant has happened."""
        return self.moments[self.index_at(second + INSTANT)]

    def index_before_step(self, number):
        """Steps of one second run in the plan's order."""
        if number in self._step_starts:
            return self._step_starts[number]
        # With agents, the tap does not see the expectations begin.
        later = [index for other, index in self._step_starts.items() if other > number]
        return min([self.index_at(self.plan["steps"][number]["at"] + ROUNDING), *later])

    def before_step(self, number):
        return self.moments[self.index_before_step(number)]

    def lan_of(self, name):
        return name.rpartition("-")[0] if self.has_agents else ""

    def pools(self):
        """Return the nodes that ever belong to each pool."""
        pools = {}
        for name in self.latest:
            pools.setdefault(self.lan_of(name), []).append(name)
        if self.has_agents:
            pools[WAN] = [f"{datacenter}-000" for datacenter in self.plan["datacenters"]]
        return pools

    def next_start(self, name, since):
        """Return when the next process of a node began, or infinity."""
        processes = (moment.nodes.get(name) for moment in self.moments)
        starts = (one.began for one in processes if one and one.began >= since)
        return min(starts, default=float("inf"))

    def failures(self):
        """Yield each `Failure` in turn."""
        for before, moment in zip(self.moments, self.moments[1:], strict=False):
            for by, process in moment.nodes.items():
                earlier = before.nodes.get(by)
                if process is None or process is earlier:
                    continue
                for pool, table in process.tables.items():
                    for member, status in table.items():
                        if status == FAILED != earlier.status_of(member, pool):
                            yield Failure(moment, pool, by, member, earlier.status_of(member, pool))
