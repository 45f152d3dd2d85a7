"""The table: faults in order, and what an observer must see after each of them.

Faults act on the nodes `a` and `b`. The witness `w` is never selected. `seconds` counts phases.
In each phase, every node must answer and every link must work, except as the phase says.
"""

import re
from dataclasses import dataclass, field

from gossip import JoinError
from simulations.plans.plan import PlanError

OWN_SOCKETS = "plans on own sockets"
"""This injector lacks every fault of the network but partitions and cuts."""


def fault(do, nodes="", **fields):
    return {"do": do, "nodes": nodes, **fields}


def _needs_namespaces(one):
    on_packets = one["do"] in {"loss", "delay", "duplicate", "reorder"}
    return on_packets or "machine" in one or "new_address" in one


class Phase:
    """Faults that begin together, and the state that lasts until the next phase.

    Links are written as "aw wa": from `a` to `w`, and back. `cut` links carry nothing, `lossy` ones
    some datagrams, and `unknown` ones are not judged. All datagrams are `late`, `twice` or
    `shuffled`. Nodes that are `down` neither send nor answer; a member that has `left` does not
    answer. A `new` node has started in this phase, and a `moved` one has another address.
    """

    def __init__(self, *faults, **state):
        self.faults, self.state = faults, state

    def has(self, state, subject):
        return subject in self.state.get(state, "").split()


@dataclass
class Case:
    phases: list[Phase]
    lacking: dict[str, type[Exception]] = field(default_factory=dict)
    """The error of the injectors that cannot do this, by the start of their name."""
    only: str = ""
    """The same faults mean something else in the other injectors, as their manual says."""
    connections: bool = False
    """Also judge TCP from `a` to `w`. What `a` writes before it closes must arrive in the end."""
    blocking: bool = False
    """A test that uses the fixture blocks its loop in the last phase."""

    def error_in(self, injector):
        if injector == OWN_SOCKETS and any(map(_needs_namespaces, self.faults)):
            return PlanError
        return next(
            (error for key, error in self.lacking.items() if injector.startswith(key)), None
        )

    @property
    def faults(self):
        return [one for phase in self.phases for one in phase.faults]

    @property
    def roles(self):
        named = " ".join(f"{one['nodes']} {one.get('to', '')}" for one in self.faults)
        return "abw" if re.search(r"\bb\b", named) else "aw"


HEAL = fault("heal")
APART = "aw wa"
TIMED = {"fixture": TypeError}  # its network faults last until `heal`
ONLY_PLANS = {"fixture": AttributeError}

# fmt: off
CASES = {
    "partition, heal": Case([
        Phase(),
        Phase(fault("partition", "a"), cut=APART),
        Phase(HEAL),
    ], connections=True),
    "partition and loss, heal": Case([
        Phase(fault("partition", "a"), fault("loss", "b", rate=1), cut="aw wa ab ba wb", unknown="bw"),
        Phase(HEAL),
    ]),
    "overlapping partitions": Case([
        Phase(fault("partition", "a", seconds=2), cut="aw wa ab ba"),
        Phase(fault("partition", "b", seconds=2), cut="aw wa ab ba bw wb"),
        Phase(cut="ab ba bw wb"),
        Phase(),
    ], TIMED),
    "partition after partition": Case([
        Phase(fault("partition", "a", seconds=1), cut=APART),
        Phase(fault("partition", "a", seconds=1), cut=APART),
        Phase(),
    ], TIMED, connections=True),
    "overlapping cuts, then one more": Case([
        Phase(fault("cut", "a", to="w", seconds=2), fault("cut", "w", to="a", seconds=1), cut=APART),
        Phase(cut="aw"),
        Phase(fault("cut", "w", to="a", seconds=1), cut="wa"),
        Phase(),
    ], ONLY_PLANS),
    # A plan drops the packets to a node. The fixture also drops those from it.
    "partial loss": Case([Phase(fault("loss", "a", rate=0.5), lossy="wa", unknown="aw")]),
    "loss everywhere, heal": Case([Phase(fault("loss", rate=1), cut=APART), Phase(HEAL)]),
    "loss after loss": Case([
        Phase(fault("loss", "a", rate=0.5, seconds=1), lossy="wa"),
        Phase(fault("loss", "a", rate=1, seconds=1), cut="wa"),
        Phase(),
    ], TIMED),
    "overlapping losses everywhere": Case([
        Phase(fault("loss", rate=1, seconds=2), fault("loss", rate=0.1, seconds=1), cut=APART),
        Phase(cut=APART),
        Phase(),
    ], TIMED),
    "delay, heal": Case([
        Phase(fault("delay", delay=0.6), late=APART),
        Phase(HEAL),
    ], {"fixture on processes": NotImplementedError}),
    "overlapping delays, then one more": Case([
        Phase(fault("delay", delay=0.6, seconds=2), fault("delay", delay=0.6, seconds=1), late=APART),
        Phase(late=APART),
        Phase(fault("delay", delay=0.6, seconds=1), late=APART),
        Phase(),
    ], TIMED),
    "overlapping duplication and reordering": Case([
        Phase(*(fault("duplicate", rate=1, seconds=n) for n in (2, 1)),
              *(fault("reorder", rate=0.5, delay=1, seconds=n) for n in (2, 1)),
              twice=APART, shuffled=APART),
        Phase(twice=APART, shuffled=APART),
        Phase(),
    ], ONLY_PLANS),
    "pause": Case([Phase(fault("pause", "a", seconds=1), down="a"), Phase()], blocking=True),
    "overlapping pauses, then one more": Case([
        Phase(fault("pause", "a", seconds=1), fault("pause", "a", seconds=2), down="a"),
        Phase(down="a"),
        Phase(fault("pause", "a", seconds=1), down="a"),
        Phase(),
    ]),
    "a short pause within a long one": Case([
        Phase(fault("pause", "a", seconds=2), fault("pause", "a", seconds=1), down="a"),
        Phase(down="a"),
        Phase(),
    ]),
    "pause, resume, pause": Case([
        Phase(fault("pause", "a", seconds=1), fault("resume", "a"), fault("pause", "a"), down="a"),
        Phase(down="a"),
        Phase(fault("resume", "a")),
    ], {"plans": PlanError}),
    "a restart ends a pause": Case([
        Phase(fault("pause", "a", seconds=9), down="a"),
        Phase(fault("restart", "a"), new="a"),
    ]),
    "kill, restart, restart": Case([
        Phase(fault("kill", "a"), down="a"),
        Phase(fault("restart", "a"), new="a"),
        Phase(fault("restart", "a"), new="a"),
    ]),
    "heal leaves a killed node down": Case([Phase(fault("kill", "a"), HEAL, down="a")]),
    "leave": Case([Phase(), Phase(fault("leave", "a"), unknown="a"), Phase(left="a")]),
    "kill of a machine, join": Case([
        Phase(fault("kill", "a", machine=True), down="a"),
        Phase(fault("join", "a"), new="a"),
    ], {"fixture": TypeError}),
    "restart beside a partition": Case([
        Phase(fault("partition", "a"), cut="aw wa ab ba"),
        Phase(fault("restart", "b"), cut="aw wa ab ba", new="b"),
    ]),
    "restart in a partition": Case([
        Phase(fault("partition", "a"), cut=APART),
        Phase(fault("restart", "a"), cut=APART, new="a"),
    ], {"fixture": JoinError}),
    "restart at a new address in a partition": Case([
        Phase(fault("partition", "a", seconds=2), cut=APART),
        Phase(fault("restart", "a", new_address=True), cut=APART, new="a", moved="a"),
        Phase(),
    ], TIMED),
    "a loss outlasts a restart": Case([
        Phase(fault("loss", "a", rate=1, seconds=2), cut="wa"),
        Phase(fault("restart", "a"), cut="wa", new="a"),
        Phase(),
    ], TIMED),
    "a second partition adds to the first": Case([
        Phase(fault("partition", "a"), fault("partition", "b"), cut="aw wa ab ba bw wb"),
    ], only="plans"),
    "a second partition replaces the first": Case([
        Phase(fault("partition", "a"), fault("partition", "b"), cut="ab ba bw wb"),
    ], only="fixture"),
    "heal ends a pause": Case([Phase(fault("pause", "a", seconds=9), HEAL)], only="plans"),
    "a pause outlasts heal": Case([Phase(fault("pause", "a"), HEAL, down="a")], only="fixture"),
}
# fmt: on

REFUSED = {
    "a partition of everybody": fault("partition", "everybody"),
    "a partition of nobody": fault("partition", "nobody"),
    "a pause of nobody": fault("pause", "nobody", seconds=1),
    "a restart of nobody": fault("restart", "nobody"),
}
"""Faults that would do nothing. Every injector must report an error."""


def cases_of(injector, *, lacking=False):
    """Return the cases that an injector runs, or those for which it raises an error."""
    ours = {name: case for name, case in CASES.items() if injector.startswith(case.only)}
    return {name: case for name, case in ours.items() if bool(case.error_in(injector)) == lacking}
