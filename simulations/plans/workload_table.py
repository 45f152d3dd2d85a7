"""The table ``[workload]`` of a plan: the commands that write to a program and read from it.

A write that times out or is killed proves nothing. So ``not_written`` takes 1 to 255, except 124
(from ``timeout``) and 129 to 192 (from a shell, after a signal).
"""

from dataclasses import asdict, dataclass, fields
from typing import Any
lazy from collections.abc import Mapping, Sequence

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
lazy from simulations.plans.steps import Step

__all__ = ["Workload", "default_seconds"]

FORBIDDABLE = ("stale", "duplicate", "vanished")
RECOVERY = 3.0
"""Seconds for which the clients go on after the last fault, in a plan without ``seconds``."""
LEAST_SECONDS = 10.0
"""The shortest duration of such a plan, unless it has chaos."""
TIMED_OUT = 124
"""The exit status of ``timeout`` after it has ended its command."""
SIGNALLED = range(129, 193)
"""The exit statuses of a shell whose command was killed: 128 plus the number of the signal."""


def default_seconds(steps: Sequence[Step], chaos: Mapping[str, Any] | None, usual: float) -> float:
    """Return how long a plan with a workload lasts if it does not say. Raises PlanError.

    Chaos without ``until`` lasts as long as the plan, which then has the `usual` duration.
    """
    ends = [step.at + step.lasting + RECOVERY for step in steps]
    for step in steps:
        if step.when:  # its start is unknown
            deadline = step.when.deadline(step.at, max(usual, step.at))
            ends.append(deadline + step.when.delay + step.lasting + RECOVERY)
    if chaos is not None and "until" in chaos:
        ends.append(parse_seconds(chaos["until"], "chaos.until") + RECOVERY)
    elif chaos is not None:
        ends.append(usual)
    else:
        ends.append(LEAST_SECONDS)
    return max(ends)


def _check_not_written(status: int) -> None:
    """Reject an exit status after which the value may be in a correct store."""
    where = "workload.not_written"
    check_type(status, int, where)
    if status == 0:
        raise PlanError(f"{where} cannot have 0, which acknowledges a write")
    if not 1 <= status <= 255:
        raise PlanError(f"{where} {status} is not an exit status between 1 and 255")
    if status == TIMED_OUT or status in SIGNALLED:
        cause = "timed out" if status == TIMED_OUT else "was killed by a signal"
        raise PlanError(
            f"{where} {status} is the status of a command that {cause}, and may have written; "
            f"let workload.write exit with a status below {TIMED_OUT} if the store refuses"
        )


@dataclass(frozen=True, kw_only=True)
class Workload:
    """A client on each node, which adds unique values to a set and reads the whole set."""

    write: tuple[str, ...]
    """Adds ``$VALUE``. Exit status 0 acknowledges it."""
    read: tuple[str, ...]
    """Prints one value per line."""
    not_written: tuple[int, ...] = ()
    """The exit statuses of `write` that mean a refusal. No read may show such a value."""
    rate: float = 5.0
    """Writes per second on each node, at most."""
    read_rate: float = 2.0
    """Reads per second on each node, at most. Each prints the whole set, so they cost more."""
    timeout: float = 2.0
    """Seconds after which a command is killed."""
    agree_within: float = 60.0
    """Seconds after the final heal for a write to succeed, and then again for the nodes to agree."""
    stable_for: float = 5.0
    """Seconds for which the final reads must stay the same. Every run waits this long."""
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
        check_range(self.read_rate, 0.001, 10_000, "workload.read_rate")
        check_range(self.stable_for, 0.001, 3600, "workload.stable_for")
        check_selector(self.nodes, "workload.nodes")
        for status in self.not_written:
            _check_not_written(status)
        for word in self.forbid:
            if word not in FORBIDDABLE:
                hint = suggestion(str(word), FORBIDDABLE, "it takes stale, duplicate and vanished")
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
        forbid = table.get("forbid", [])
        check_type(forbid, list, "workload.forbid", 'a list such as ["stale"]')
        not_written = table.get("not_written", [])
        check_type(not_written, list, "workload.not_written", "a list such as [7]")
        check_type(program := table.get("program", ""), str, "workload.program")
        agree_within = table.get("agree_within", cls.agree_within)
        stable_for = table.get("stable_for", cls.stable_for)
        read_rate = table.get("read_rate", cls.read_rate)
        check_type(read_rate, (int, float), "workload.read_rate")
        return cls(
            write=parse_command(table["write"], "workload.write"),
            read=parse_command(table["read"], "workload.read"),
            not_written=tuple(not_written),
            rate=rate,
            read_rate=read_rate,
            timeout=parse_seconds(table.get("timeout", cls.timeout), "workload.timeout"),
            agree_within=parse_seconds(agree_within, "workload.agree_within"),
            stable_for=parse_seconds(stable_for, "workload.stable_for"),
            forbid=tuple(forbid),
            nodes=parse_selector(table.get("nodes", "all"), "workload.nodes"),
            program=program,
        )

    def to_dict(self) -> dict[str, Any]:
        """Return the table as a plan file has it."""
        given = {key: value for key, value in asdict(self).items() if value}
        return {k: list(v) if isinstance(v, tuple) else v for k, v in given.items()}
