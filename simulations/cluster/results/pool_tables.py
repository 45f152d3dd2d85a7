"""The tables that a report of several datacenters adds: each pool, and the events between them."""

from statistics import median
from typing import Final
lazy from collections.abc import Sequence

from simulations.cluster.results.acceptances import behind_in_the_end
from simulations.cluster.results.agreement import agreements, settled
from simulations.cluster.results.alarms import false_alarms
from simulations.cluster.results.datacenters import DatacentersRecord
from simulations.cluster.results.reach import event_reaches, kill_reaches
from simulations.local.agent import FAILED
from simulations.plans.steps import datacenter_of
from simulations.reports.text import shortened
from simulations.reports.units import duration
lazy from simulations.cluster.results.datacenters import Crossing
lazy from simulations.cluster.results.record import Record
lazy from simulations.cluster.results.table import Table

__all__ = ["pool_notes", "pool_tables"]

NAME_LENGTH = 30
"""Characters of an event's name."""
_POOLS: Final = (
    "pool", "members", "first called a member failed", "running members called failed",
    "kills noticed by all", "views in the end",
)  # fmt: skip
_CROSSINGS: Final = ("second", "event", "from", "to", "time to cross", "until all nodes there")


def pool_tables(record: Record) -> dict[str, Table]:
    """Return the tables by their titles. A run without datacenters has none."""
    if not isinstance(record, DatacentersRecord):
        return {}
    tables: dict[str, Table] = {
        "Pools": (_POOLS, [_pool_row(name, pool) for name, pool in record.pools().items()])
    }
    groups: dict[tuple[int, str, bool], list[Crossing]] = {}
    for one in sorted(record.crossings, key=lambda one: one.at):
        groups.setdefault((one.step, datacenter_of(one.by), bool(one.error)), []).append(one)
    if groups:
        rows = [_crossing_row(record, some) for some in groups.values()]
        tables["Events between datacenters"] = (_CROSSINGS, rows)
    return tables


def pool_notes(record: Record) -> list[str]:
    """Return the lines of Markdown that explain the tables."""
    if not isinstance(record, DatacentersRecord) or not record.crossings:
        return []
    note = (
        "The time to cross runs from the fire until the first node of the other datacenter showed "
        "the event. It includes opening the connection between the servers, if none was open."
    )
    return [note, ""]


def _pool_row(name: str, pool: Record) -> Sequence[str]:
    failures = [at for at, *_, status in pool.changes if status == FAILED]
    return (
        name,
        str(len(pool.lives)),
        f"at second {min(failures):.1f}" if failures else "never",
        str(false_alarms(pool)),
        _kills(pool),
        _views(pool),
    )


def _kills(pool: Record) -> str:
    kills = kill_reaches(pool).values()
    if not kills:
        return "-"
    times = [reach.until_all for reach in kills if not reach.missed]
    slowest = f", within {duration(max(times))}" if times else ""
    return f"{len(times)} of {len(kills)}{slowest}"


def _views(pool: Record) -> str:
    if all(lives[-1].ended is not None for lives in pool.lives.values()):
        return "no member runs"
    if not settled(pool):
        return "not right"
    if behind_in_the_end(pool):
        return "an old address is still listed"
    since, _ = agreements(pool)[-1]
    return f"right since second {since:.1f}" if since else "right throughout"


def _crossing_row(record: DatacentersRecord, some: Sequence[Crossing]) -> Sequence[str]:
    """Describe the events of one step from one datacenter. All were confirmed, or none."""
    first = some[0]
    name = shortened(first.name, NAME_LENGTH)
    if len(some) > 1:
        name += f", {len(some)} times"
    crossed = _time_to_cross(record, some)
    if first.error:
        waited = duration(max(one.answered - one.at for one in some))
        outcome = f"the fire FAILED after {waited}"
    else:
        outcome = _until_all(record, some)
    return (f"{first.at:.1f}", name, datacenter_of(first.by), first.datacenter, crossed, outcome)


def _time_to_cross(record: DatacentersRecord, some: Sequence[Crossing]) -> str:
    """Say how long it took until the first node of the other datacenter showed an event."""
    times = [min(delays.values()) for one in some if (delays := record.delays_of(one))]
    if not times:
        return "did not arrive"
    text = duration(median(times))
    if len(times) > 1:
        text += f" (median), {duration(max(times))} (slowest)"
    if len(times) < len(some):
        text += f"; {len(some) - len(times)} did not arrive"
    return text


def _until_all(record: DatacentersRecord, some: Sequence[Crossing]) -> str:
    every = event_reaches(record)
    reaches = [every[one.key] for one in some]
    if incomplete := sum(bool(reach.missed or not reach.delays) for reach in reaches):
        return "never" if len(some) == 1 else f"never for {incomplete}"
    slowest = duration(max(reach.until_all for reach in reaches))
    return slowest if len(some) == 1 else f"{slowest} (slowest)"
