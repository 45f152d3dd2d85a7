"""Writes the plan of a seed: one suspect among harmless parts, under random circumstances.

A second suspect could fail the plan, and so hide a false pass of the first.
"""

from dataclasses import dataclass
from random import Random

NODES = ("node-000", "node-001")
SURVIVOR, VICTIM = NODES
FAULT_AT = 2.5
"""Leaves the handlers of second 0 time to end on a busy machine."""
LATE = 3.0
SECONDS = 5.5

SUSPECTS = (
    ("handler", "fails"),
    ("program", "daemon-fails"),
    ("check", "is-missing"),
    ("watch", "needs-a-server"),
    ("handler", "crashes"),
    ("handler", "hangs"),
    ("handler", "is-missing"),
    ("handler", "is-never-due"),
    ("watch", "fails"),
    ("watch", "crashes"),
    ("watch", "hangs"),
    ("watch", "is-missing"),
    ("watch", "is-never-due"),
    ("watch", "needs-a-datacenter"),
    ("check", "is-never-due"),
    ("program", "fails"),
    ("program", "crashes"),
    ("program", "daemon-crashes"),
    ("member-handler", "fails"),
)
HARMLESS = (
    *((kind, "succeeds") for kind in ("handler", "watch", "check", "program", "member-handler")),
    *((kind, "is-never-due") for kind in ("handler", "check")),
    *((kind, "hangs") for kind in ("handler", "check", "program")),
    ("check", "fails"),
    ("check", "crashes"),
    ("program", "daemon-hangs"),
    ("program", "daemon-is-stopped"),
)
CIRCUMSTANCES = ("calm", "before a fault", "after a fault", "with a command")


@dataclass(frozen=True)
class Part:
    """A handler, watch, check or program. Its `name` is also that of its event or check."""

    name: str
    kind: str
    behaviour: str

    @property
    def command(self):
        if self.behaviour == "is-missing":
            return [f"./no-{self.name}.sh"]
        return ["sh", "act.sh", self.name, self.behaviour]

    @property
    def has_event(self):
        return self.kind in {"handler", "watch"} and self.behaviour != "is-never-due"


@dataclass(frozen=True)
class Scenario:
    parts: tuple[Part, ...]
    circumstance: str
    fault: str | None
    log_level: str

    def plan(self):
        at = LATE if self.circumstance == "after a fault" else 0
        steps = [
            {"at": at, "do": "fire", "nodes": SURVIVOR, "name": part.name}
            for part in self.parts
            if part.has_event
        ]
        if self.fault == "kill" and at:
            steps = _once_the_victim_is_back(steps)
        if self.fault:
            length = {"seconds": 0.2} if self.fault == "pause" else {}
            steps.append({"at": FAULT_AT, "do": self.fault, "nodes": VICTIM, **length})
        if self.fault == "kill":  # so that the plan need not wait for the detection
            steps.append(
                {"at": FAULT_AT + 0.1, "do": "restart", "nodes": VICTIM, "label": "restart"}
            )
        if self.circumstance == "with a command":
            steps.append({"at": 0, "do": "run", "nodes": SURVIVOR, "command": ["true"]})
        programs = [{"name": one.name, "command": one.command} for one in self._of("program")]
        has_server = any(part.behaviour == "needs-a-datacenter" for part in self.parts)
        return {
            "nodes": len(NODES),
            "servers": int(has_server),
            "seconds": SECONDS,
            "agent_config": "agent.json",
            "programs": programs,
            "steps": sorted(steps, key=lambda step: step["at"]),
        }

    def agent_config(self):
        return {
            "log_level": self.log_level,
            "enable_local_script_checks": True,
            "event_handlers": [_handler(one) for one in self._of("handler", "member-handler")],
            "watches": [_watch(one) for one in self._of("watch")],
            "checks": [_check(one) for one in self._of("check")],
        }

    def _of(self, *kinds):
        return [part for part in self.parts if part.kind in kinds]


def _once_the_victim_is_back(fires):
    """A restart can take long, and a node without memory skips the events from before its join."""

    def after(label, **more):
        return {"at": LATE, "when": {"after": label, "within": 120, **more}}

    back = {"do": "expect", "nodes": NODES, "alive": NODES, "within": 60, "label": "back"}
    steps = [back | after("restart")]
    for fire in fires:
        steps.append(fire | after("back") | {"label": fire["name"]})
        steps.append({"do": "heal"} | after(fire["name"], delay=SECONDS - LATE))
    return steps


def _handler(part):
    event = f"user:{part.name}" if part.kind == "handler" else "member-join"
    return f"{event}={' '.join(part.command)}"


def _watch(part):
    subjects = {
        "needs-a-server": {"type": "checks"},
        "needs-a-datacenter": {"type": "checks", "datacenter": "prod"},
    }
    subject = subjects.get(part.behaviour, {"type": "event", "name": part.name})
    return {**subject, "args": part.command}


def _check(part):
    interval = "8760h" if part.behaviour == "is-never-due" else "1s"
    return {"id": part.name, "name": part.name, "args": part.command, "interval": interval}


def draw(seed):
    """The seeds from 0 on give each suspect each circumstance in turn."""
    rng = Random(f"user code {seed}")
    turn, number = divmod(seed, len(SUSPECTS))
    circumstance = CIRCUMSTANCES[turn % len(CIRCUMSTANCES)]
    drawn = [SUSPECTS[number], *rng.sample(HARMLESS, rng.randint(2, 4))]
    if drawn[0][0] == "member-handler":  # a report could not tell two of them apart
        drawn[1:] = [one for one in drawn[1:] if one[0] != "member-handler"]
    return Scenario(
        tuple(Part(f"part{index}", *one) for index, one in enumerate(drawn)),
        circumstance,
        fault=rng.choice(["kill", "pause"]) if circumstance.endswith("fault") else None,
        log_level="err" if seed % 2 == 0 else "info",
    )
