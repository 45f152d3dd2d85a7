"""A bounded summary of critical checks, which a server can send to a client every second."""

from collections import Counter
from dataclasses import replace
from typing import Any, NamedTuple
lazy from collections.abc import Iterable

from agent.local.maintenance import NODE_CHECK, SERVICE_CHECK
from agent.model.entries import SERF_CHECK, CheckEntry, Status, folded
from agent.pools.phrases import shorten
lazy from agent.decode import Body

__all__ = ["Critical", "is_maintenance", "render_check", "subject_of", "summarize"]

MAX_LISTED = 50
"""Checks that are listed. The others are counted."""
MAX_DOWN = 4096
"""Nodes that are listed as down. Further ones count as ordinary checks."""
MAX_OUTPUT = 512
"""Characters of a check's output and notes."""
MAX_NAME = 256
"""Characters of a name or an ID."""


class Critical(NamedTuple):
    """Critical checks.

    Attributes:
        listed: one check of each service first, then the second of each, and maintenance last.
        failing: the number of checks, listed or not, without `maintenance` and `down`.
        maintenance: the number of nodes and service instances in maintenance mode.
        down: the nodes whose ``serfHealth`` is critical.
    """

    listed: tuple[CheckEntry, ...] = ()
    failing: int = 0
    maintenance: int = 0
    down: tuple[str, ...] = ()

    def render(self) -> dict[str, Any]:
        """Return the JSON that `decode` reads."""
        return {
            "Listed": [render_check(check) for check in self.listed],
            "Failing": self.failing,
            "Maintenance": self.maintenance,
            "Down": self.down,
        }

    @classmethod
    def decode(cls, body: Body) -> Critical:
        """Read a server's summary. Raises `DecodeError`."""
        listed = tuple(map(_decode_check, body.objects("Listed")[:MAX_LISTED]))
        down = body.texts("Down")[:MAX_DOWN]
        return cls(listed, body.unsigned("Failing"), body.unsigned("Maintenance"), down)

    def completed(self, local: Iterable[CheckEntry], reported: set[str]) -> Critical:
        """Add this agent's checks, and list the nodes that are down but not `reported` (folded)."""
        down = (_serf_check(node) for node in self.down if folded(node) not in reported)
        added = [*local, *down]
        maintenance = sum(map(is_maintenance, added))
        return Critical(
            _choose([*added, *self.listed]),
            self.failing + len(added) - maintenance,
            self.maintenance + maintenance,
        )


def summarize(checks: Iterable[CheckEntry], asker: str) -> Critical:
    """Summarize critical checks, without those that the node `asker` runs and knows better."""
    down, others, own = list[str](), list[CheckEntry](), folded(asker)
    for check in checks:
        if check.check_id == SERF_CHECK and len(down) < MAX_DOWN:
            down.append(check.node)
        elif folded(check.node) != own:
            others.append(check)
    maintenance = sum(map(is_maintenance, others))
    return Critical(_choose(others), len(others) - maintenance, maintenance, tuple(down))


def is_maintenance(check: CheckEntry) -> bool:
    """Whether a check is the mark of maintenance mode."""
    return check.check_id == NODE_CHECK or check.check_id.startswith(SERVICE_CHECK)


def subject_of(check: CheckEntry) -> str:
    """Return the name of a check's service, or else its own."""
    return check.service_name or (SERF_CHECK if check.check_id == SERF_CHECK else check.name)


def render_check(check: CheckEntry) -> dict[str, Any]:
    """Return a check as JSON data. All keys but ``Maintenance`` are those of ``/v1/health``."""
    return {
        "Node": check.node,
        "CheckID": check.check_id,
        "Name": check.name,
        "ServiceName": check.service_name,
        "Output": check.output,
        "Notes": check.notes,
        "Maintenance": is_maintenance(check),
    }


def _decode_check(body: Body) -> CheckEntry:
    """Read a check of a summary or of ``/v1/health``. Raises `DecodeError`."""
    return CheckEntry(
        node=body.text("Node"),
        check_id=body.text("CheckID"),
        name=body.text("Name"),
        status=Status.CRITICAL,
        service_name=body.text("ServiceName"),
        output=body.text("Output"),
        notes=body.text("Notes"),
    )


def _serf_check(node: str) -> CheckEntry:
    return CheckEntry(
        node=node,
        check_id=SERF_CHECK,
        name="Serf Health Status",
        status=Status.CRITICAL,
        output="Agent not live or unreachable",
    )


def _choose(checks: list[CheckEntry]) -> tuple[CheckEntry, ...]:
    """Return the checks to list. A service with many instances must not crowd out the others."""
    seen: Counter[tuple[bool, str]] = Counter()

    def rank(check: CheckEntry) -> tuple[int, bool]:
        group = is_maintenance(check), subject_of(check)
        seen[group] += 1
        return seen[group], group[0]

    return tuple(map(_shortened, sorted(sorted(checks, key=rank)[:MAX_LISTED], key=is_maintenance)))


def _shortened(check: CheckEntry) -> CheckEntry:
    return replace(
        check,
        node=shorten(check.node, MAX_NAME),
        check_id=shorten(check.check_id, MAX_NAME),
        name=shorten(check.name, MAX_NAME),
        service_name=shorten(check.service_name, MAX_NAME),
        output=shorten(check.output, MAX_OUTPUT),
        notes=shorten(check.notes, MAX_OUTPUT),
    )
