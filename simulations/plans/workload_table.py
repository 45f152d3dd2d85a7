"""The table ``[workload]`` of a plan: the commands that write to a program and read from it."""

from __future__ import annotations

from dataclasses import asdict, dataclass, fields
from typing import Any

from simulations.plans.steps import (
    PlanError,
    as_table,
    check_keys,
    check_range,
    check_selector,
    check_type,
    parse_command,
    parse_seconds,
    parse_selector,
    suggestion,
)

__all__ = ["Workload"]

FORBIDDABLE = ("stale", "duplicate")


@dataclass(frozen=True, kw_only=True)
class Workload:
    """A client on each node, which adds unique values to a set and reads the whole set."""

    write: tuple[str, ...]
    """Adds ``$VALUE``. Exit status 0 acknowledges it."""
    read: tuple[str, ...]
    """Prints one value per line."""
    rate: float = 5.0
    """Writes per second on each node, at most."""
    timeout: float = 2.0
    """Seconds after which a command is killed."""
    agree_within: float = 60.0
    """Seconds after the final heal in which all nodes must read the same."""
    forbid: tuple[str, ...] = ()
    """Those of `FORBIDDABLE` that fail the run, instead of only being counted."""
    nodes: str = "all"
    """A selector, resolved once."""
    program: str = ""
    """The commands get this program's port, folder and variables. By default the first one's."""

    def __post_init__(self) -> None:
        check_range(self.rate, 0.001, 10_000, "workload.rate")
        check_range(self.timeout, 0.001, 3600, "workload.timeout")
        check_range(self.agree_within, 0.001, 3600, "workload.agree_within")
        check_selector(self.nodes, "workload.nodes")
        for word in self.forbid:
            if word not in FORBIDDABLE:
                hint = suggestion(str(word), FORBIDDABLE, "it takes stale and duplicate")
                raise PlanError(f"workload.forbid {word!r} is unknown{hint}")

    @classmethod
    def parse(cls, data: object) -> Workload:
        """Build it from a decoded table. Raises PlanError."""
        table = as_table(data, "workload")
        check_keys(table, [f.name for f in fields(cls)], "workload", "a workload")
        for key in ("write", "read"):
            if key not in table:
                raise PlanError(f"workload has no {key}")
        check_type(rate := table.get("rate", cls.rate), (int, float), "workload.rate")
        check_type(forbid := table.get("forbid", []), list, "workload.forbid")
        check_type(program := table.get("program", ""), str, "workload.program")
        agree_within = table.get("agree_within", cls.agree_within)
        return cls(
            write=parse_command(table["write"], "workload.write"),
            read=parse_command(table["read"], "workload.read"),
            rate=rate,
            timeout=parse_seconds(table.get("timeout", cls.timeout), "workload.timeout"),
            agree_within=parse_seconds(agree_within, "workload.agree_within"),
            forbid=tuple(forbid),
            nodes=parse_selector(table.get("nodes", "all"), "workload.nodes"),
            program=program,
        )

    def to_dict(self) -> dict[str, Any]:
        """Return the table as a plan file has it."""
        given = {key: value for key, value in asdict(self).items() if value}
        return {k: list(v) if isinstance(v, tuple) else v for k, v in given.items()}
