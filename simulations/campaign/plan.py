"""Fault plans for the simulator and for real processes.

A plan is a TOML or JSON file::

    name = "a rolling restart under loss"
    nodes = 10
    seconds = 120

    [[steps]]
    at = 5
    do = "loss"
    rate = 0.1
    seconds = 60

    [[steps]]
    at = 10
    do = "restart"
    nodes = "random:3"
    with_memory = true

``nodes`` is a selector: a list of names, or names separated by commas. ``all``, ``first:N``,
``last:N`` and ``random:N`` select running nodes, and ``dead:N`` selects stopped ones. The initial
nodes are node-000, node-001 and so on. Any other name must appear in a ``join`` step.

`ACTIONS` lists the actions and their fields. A fault with ``seconds`` ends after that time. Other
faults last until ``heal`` or the end of the plan.
"""

from __future__ import annotations

import json
import re
import tomllib
from dataclasses import asdict, dataclass, field, fields, replace
from math import isfinite
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from gossip.config import Config
from gossip.errors import ConfigError, GossipError
from gossip.system.texts import decode_text

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from random import Random

__all__ = ["ACTIONS", "Plan", "PlanError", "Step", "select"]

MAX_NODES = 100_000
MAX_SECONDS = 30 * 24 * 3600.0
_PLANS: Final = Path(__file__).parents[1] / "plans"
_NAME: Final = re.compile(r"[A-Za-z0-9._-]{1,128}")
_COUNTED: Final = frozenset({"first", "last", "random", "dead"})


class PlanError(GossipError):
    """A plan is invalid. The message names the field, its value and the limit."""


@dataclass(frozen=True, kw_only=True)
class Step:
    """One scheduled action. Fields that the action does not use keep their defaults."""

    at: float
    """Seconds since the start."""
    do: str
    """One of `ACTIONS`."""
    nodes: str = ""
    """The selector of the affected nodes."""
    to: str = ""
    """The other side of a one-way cut, the member of a force-leave, or the peers of a join."""
    seconds: float = 0.0
    """The duration. 0 means until `heal`."""
    rate: float = 0.0
    """A probability."""
    delay: float = 0.0
    """Seconds."""
    jitter: float = 0.0
    """Seconds."""
    name: str = "event"
    """The event or query name."""
    payload: str = ""
    """The event or query payload."""
    count: int = 1
    """The number of events or packets to send at once, or of dead addresses in the seed name."""
    tags: dict[str, str] = field(default_factory=dict)
    """New tags."""
    with_memory: bool = False
    """A restarted process finds its snapshot."""
    new_address: bool = False
    """A restarted process has another address."""
    machine: bool = False
    """Kill the whole machine, so that connections time out instead of being refused."""
    prune: bool = False
    """A force-leave forgets the member at once."""
    udp_only: bool = False
    """A cut lets streams pass."""
    program: str = ""
    """A kill, pause or restart affects only this program."""
    command: tuple[str, ...] = ()
    """An expectation is met when this exits with 0."""
    within: float = 0.0
    """Seconds in which an expectation must be met once."""
    throughout: float = 0.0
    """Seconds for which an expectation must hold."""
    alive: str = ""
    """The selector of the members that the nodes are expected to see alive."""
    failed: str = ""
    """The selector of the members that the nodes are expected to see failed."""
    left: str = ""
    """The selector of the members that the nodes are expected to see as having left."""
    event: str = ""
    """The name of an event that the nodes are expected to have."""

    @property
    def lasting(self) -> float:
        """The planned duration in seconds, or 0 for an instantaneous step."""
        return self.seconds if self.do != "jump" else 0.0

    def names(self) -> list[str]:
        """Split `nodes` into names, for actions such as ``join`` that take only names."""
        return [name.strip() for name in self.nodes.split(",")]


ACTIONS: Final[dict[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    # action: (required fields, optional fields)
    "join": (("nodes",), ("to",)),
    "leave": (("nodes",), ()),
    "force_leave": (("nodes", "to"), ("prune",)),
    "kill": (("nodes",), ("machine",)),
    "restart": (("nodes",), ("with_memory", "new_address")),
    "reuse_address": (("nodes",), ()),
    "pause": (("nodes", "seconds"), ()),
    "slow": (("nodes", "delay"), ("seconds",)),
    "jump": (("nodes", "seconds"), ()),
    "fire": (("nodes",), ("name", "payload", "count")),
    "tags": (("nodes", "tags"), ()),
    "ask": (("nodes",), ("name", "payload")),
    "disk_full": (("nodes",), ("seconds",)),
    "disk_damage": (("nodes",), ()),
    "loss": (("rate",), ("nodes", "seconds")),
    "duplicate": (("rate",), ("seconds",)),
    "reorder": (("rate",), ("delay", "seconds")),
    "delay": (("delay",), ("jitter", "seconds")),
    "cut": (("nodes", "to"), ("udp_only", "seconds")),
    "partition": (("nodes",), ("to", "seconds")),
    "seed_name": ((), ("nodes", "count", "seconds")),
    "heal": ((), ()),
    "rotate_key": ((), ()),
    "plaintext": (("nodes",), ("count",)),
    "poison": (("nodes",), ("rate", "seconds")),
    "expect": (("nodes",), ("command", "within", "throughout", "alive", "failed", "left", "event")),
}
"""The actions, implemented in `simulations.campaign.faults` and `simulations.cluster.faults`.

``join`` starts a new or stopped node without a snapshot. A running node joins the peers in ``to``.
``seed_name`` makes the seed name give each node itself, ``nodes`` and ``count`` dead addresses.
``reuse_address`` kills a node and gives its address to a node of another pool, until it restarts.
"""

_ALWAYS = ("at", "do")
_SELECTORS = ("nodes", "to")
_TYPES: Final[dict[str, type | tuple[type, ...]]] = {
    "at": (int, float), "do": str, "nodes": str, "to": str, "seconds": (int, float),
    "rate": (int, float), "delay": (int, float), "jitter": (int, float), "name": str,
    "payload": str, "count": int, "tags": dict, "with_memory": bool, "new_address": bool,
    "machine": bool, "prune": bool, "udp_only": bool, "within": (int, float),
    "throughout": (int, float), "alive": str, "failed": str, "left": str, "event": str,
}  # fmt: skip
_DEFAULTS: Final = {f.name: f.default for f in fields(Step)}


@dataclass(frozen=True, kw_only=True)
class PlannedProgram:
    """A command that runs beside the agent of some nodes."""

    name: str
    command: tuple[str, ...]
    nodes: str = "all"


@dataclass(frozen=True, kw_only=True)
class Plan:
    """An experiment: how many nodes, for how long, and what happens to them."""

    name: str = "plan"
    nodes: int = 5
    """Nodes at the start, joined: node-000, node-001 and so on."""
    seconds: float = 60.0
    """The duration of the plan."""
    settings: dict[str, Any] = field(default_factory=dict)
    """`gossip.Config` fields for all nodes."""
    encrypted: bool = False
    """The pool has a key."""
    plain: int = 0
    """How many of the last initial nodes handle events as Serf does. Only in the simulator."""
    servers: int = 0
    """How many of the first nodes are servers."""
    programs: tuple[PlannedProgram, ...] = ()
    steps: tuple[Step, ...] = ()

    def __post_init__(self) -> None:
        if not 1 <= self.nodes <= MAX_NODES:
            raise PlanError(f"nodes {self.nodes} is not between 1 and {MAX_NODES}")
        if not 0 < self.seconds <= MAX_SECONDS:
            raise PlanError(f"seconds {self.seconds} is not between 0 and {MAX_SECONDS:.0f}")
        if not 0 <= self.plain <= self.nodes:
            raise PlanError(f"plain {self.plain} is not between 0 and {self.nodes}")
        config = _checked_config(self.settings)
        for number, step in enumerate(self.steps):
            where = f"steps[{number}]"
            _check(step, where, self.seconds)
            if step.do == "rotate_key" and not self.encrypted:
                raise PlanError(f"{where}: rotate_key needs encrypted = true")
            size = len(step.name.encode()) + len(step.payload.encode())
            if step.do == "fire" and size > config.user_event_size_limit:
                most = config.user_event_size_limit
                raise PlanError(f"{where}: name and payload have {size} bytes, the limit is {most}")
        self._check_names()

    def _check_names(self) -> None:
        """Reject unknown node names, which would make a step silently do nothing."""
        joining = {name for step in self.steps if step.do == "join" for name in step.names()}
        known = joining.union(self.names)
        for number, step in enumerate(self.steps):
            for key, selector in (("nodes", step.nodes), ("to", step.to)):
                if unknown := [name for name in _names(selector) if name not in known]:
                    raise PlanError(
                        f"steps[{number}].{key} {unknown[0]!r} is unknown: the nodes are {self.names[0]} to "
                        f"{self.names[-1]}, and nodes added by join steps"
                    )

    @property
    def names(self) -> list[str]:
        """The names of the initial nodes."""
        return [f"node-{number:03}" for number in range(self.nodes)]

    def with_nodes(self, nodes: int) -> Plan:
        """Return a copy with a different node count. Raise PlanError if the result is invalid."""
        return replace(self, nodes=nodes)

    @classmethod
    def find(cls, text: str) -> Plan:
        """Load a plan by path, or by name from ``simulations/plans``.

        Raises:
            PlanError: the plan is unreadable or invalid.
        """
        ours = _PLANS / f"{text}.toml"
        if Path(text).name == text and not Path(text).exists() and not ours.exists():
            known = ", ".join(sorted(path.stem for path in _PLANS.glob("*.toml")))
            raise PlanError(f"{text} is neither a file nor a plan in simulations/plans: {known}")
        return cls.load(ours if not Path(text).exists() and ours.exists() else Path(text))

    @classmethod
    def load(cls, path: Path) -> Plan:
        """Read a plan from a ``.toml`` or ``.json`` file.

        Raises:
            PlanError: the plan is unreadable or invalid.
        """
        try:
            text = decode_text(path.read_bytes())
        except (OSError, ValueError) as error:
            raise PlanError(f"{path} cannot be read: {error}") from None
        try:
            data = json.loads(text) if path.suffix == ".json" else tomllib.loads(text)
        except (json.JSONDecodeError, tomllib.TOMLDecodeError, RecursionError) as error:
            raise PlanError(f"{path} is not valid {path.suffix[1:] or 'TOML'}: {error}") from None
        try:
            return cls.parse(data)
        except PlanError as error:
            raise PlanError(f"{path}: {error}") from None

    @classmethod
    def parse(cls, data: object) -> Plan:
        """Build a plan from decoded TOML or JSON.

        Raises:
            PlanError: naming the field.
        """
        table = _table(data, "the plan")
        if not table:
            raise PlanError("the plan is empty")
        known = {f.name for f in fields(cls)}
        for key in table:
            if key not in known:
                raise PlanError(f"{key} is unknown; a plan has {', '.join(sorted(known))}")
        kinds: dict[str, type | tuple[type, ...]] = {
            "name": str, "nodes": int, "seconds": (int, float), "settings": dict,
            "encrypted": bool, "plain": int, "steps": list,
        }  # fmt: skip
        for key, value in table.items():
            _expect(value, kinds[key], key)
        steps = [_step(item, f"steps[{i}]") for i, item in enumerate(table.get("steps", []))]
        return cls(**(dict(table) | {"steps": tuple(steps)}))

    def to_dict(self) -> dict[str, Any]:
        """Return the plan in the form that `parse` accepts, omitting defaults."""
        steps = [
            {k: v for k, v in asdict(step).items() if k in _ALWAYS or v != _default(k)}
            for step in self.steps
        ]
        plan = {
            "name": self.name, "nodes": self.nodes, "seconds": self.seconds,
            "settings": dict(self.settings), "encrypted": self.encrypted, "plain": self.plain,
            "steps": steps,
        }  # fmt: skip
        return {k: v for k, v in plan.items() if v not in ({}, [], False)}

    def to_json(self) -> str:
        """As a JSON file."""
        return json.dumps(self.to_dict(), indent=2) + "\n"


def select(selector: str, running: Sequence[str], dead: Sequence[str], rng: Random) -> list[str]:
    """Resolve a valid selector to node names. `running` must be in start order."""
    kind, _, count = selector.partition(":")
    number = int(count) if count else 1
    match kind:
        case "all":
            return list(running)
        case "first":
            return list(running[:number])
        case "last":
            return list(running[-number:])
        case "random":
            return rng.sample(list(running), min(number, len(running)))
        case "dead":
            return rng.sample(list(dead), min(number, len(dead)))
        case _:
            names = [name.strip() for name in selector.split(",")]
            known = {*running, *dead}
            return [name for name in names if name in known]


def _default(key: str) -> object:
    return {} if key == "tags" else _DEFAULTS[key]


def _table(data: object, where: str) -> Mapping[str, Any]:
    if not isinstance(data, dict):
        raise PlanError(f"{where} is {type(data).__name__}, not a table")
    return data


def _expect(value: object, kind: type | tuple[type, ...], where: str) -> None:
    wrong_bool = isinstance(value, bool) and kind is not bool
    if wrong_bool or not isinstance(value, kind):
        wanted = kind.__name__ if isinstance(kind, type) else "number"
        raise PlanError(f"{where} {value!r} is {type(value).__name__}, not {wanted}")


def _step(data: object, where: str) -> Step:
    table = _table(data, where)
    for key in _ALWAYS:
        if key not in table:
            raise PlanError(f"{where} has no {key}")
    given = dict(table)
    for key, value in table.items():
        if key not in _TYPES:
            raise PlanError(f"{where}.{key} is unknown; a step has {', '.join(_TYPES)}")
        if key in _SELECTORS and isinstance(value, list):
            given[key] = _joined(value, f"{where}.{key}")
        else:
            _expect(value, _TYPES[key], f"{where}.{key}")
    for tag, value in table.get("tags", {}).items():
        _expect(value, str, f"{where}.tags.{tag}")
    return Step(**given)


def _joined(names: list[object], where: str) -> str:
    """Convert a list of names to a comma-separated selector."""
    for number, name in enumerate(names):
        _expect(name, str, f"{where}[{number}]")
    return ",".join(map(str, names))


def _checked_config(settings: Mapping[str, Any]) -> Config:
    """Build the node configuration. Raise PlanError for an invalid setting."""
    defaults = {f.name: f.default for f in fields(Config) if f.name not in {"name", "keys"}}
    for key, value in settings.items():
        if key not in defaults:
            raise PlanError(f"settings.{key} is unknown; a setting is a field of gossip.Config")
        if isinstance(default := defaults[key], bool | int | float):
            _expect(
                value, (int, float) if type(default) is float else type(default), f"settings.{key}"
            )
    try:
        return Config.lan("node", **settings)
    except (ConfigError, TypeError, AttributeError) as error:
        raise PlanError(f"settings: {error}") from None


def _check(step: Step, where: str, seconds: float) -> None:
    if step.do not in ACTIONS:
        raise PlanError(f"{where}.do {step.do!r} is not one of {', '.join(ACTIONS)}")
    needed, allowed = ACTIONS[step.do]
    for f in fields(Step):
        given = getattr(step, f.name) != _default(f.name) if f.name not in _ALWAYS else True
        if f.name in needed and not given:
            raise PlanError(f"{where}: {step.do} needs {f.name}")
        if given and f.name not in (*_ALWAYS, *needed, *allowed):
            raise PlanError(f"{where}.{f.name} does not apply to {step.do}")
    for key, least, most in (
        ("at", 0, seconds), ("seconds", 0, MAX_SECONDS), ("rate", 0, 1.0), ("delay", 0, 3600.0),
        ("jitter", 0, 3600.0), ("count", 1, 100_000),
    ):  # fmt: skip
        value = getattr(step, key)
        if not isfinite(value) or not least <= value <= most:
            raise PlanError(f"{where}.{key} {value} is not between {least} and {most:g}")
    for key in ("nodes", "to"):
        _check_selector(getattr(step, key), f"{where}.{key}")
    if step.do == "join" and _names(step.nodes) != step.names():
        raise PlanError(f"{where}.nodes {step.nodes!r}: join takes names")


def _names(selector: str) -> list[str]:
    """Return the explicit names in a selector, if any."""
    if not selector or selector == "all" or selector.partition(":")[0] in _COUNTED:
        return []
    return [name.strip() for name in selector.split(",")]


def _check_selector(selector: str, where: str) -> None:
    kind, colon, count = selector.partition(":")
    if kind in _COUNTED and not colon:  # the count defaults to 1
        return
    if colon:
        good = kind in _COUNTED and count.isdecimal() and int(count) > 0
    else:
        good = all(_NAME.fullmatch(name) for name in _names(selector))
    if not good:
        raise PlanError(
            f"{where} {selector!r} is not a selector: names, all, first:N, last:N, random:N or dead:N"
        )
