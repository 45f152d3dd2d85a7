"""A `Record` and its figures as the fields of ``report.json``."""

from dataclasses import asdict
from typing import Any

from simulations.cluster.results.acceptances import acceptances
from simulations.cluster.results.agreement import recoveries, settled
from simulations.cluster.results.alarms import accused, false_alarms
from simulations.cluster.results.datacenters import DatacentersRecord
from simulations.cluster.results.figures import figures
from simulations.cluster.results.reach import (
    detections,
    event_reaches,
    kill_reaches,
    silent,
    undelivered,
)
lazy from simulations.cluster.results.record import Record

__all__ = ["expectations", "record_json"]


def record_json(record: Record) -> dict[str, Any]:
    """Return a JSON-serialisable dict."""
    return {
        "origin": record.origin,
        "mechanism": record.mechanism,
        "figures": figures([record]),
        "settled": settled(record),
        "stopped": record.stopped,
        "deeds": _deeds(record),
        "waited": [{"step": step, "began": at} for step, at in sorted(record.starts.items())],
        "events": _events(record),
        "undelivered": undelivered(record),
        "queries": [{**asdict(one), "silent": silent(record, one)} for one in record.queries],
        "detections": detections(record),
        "kills": {
            key: {"noticed": reach.delays, "missed": reach.missed}
            for key, reach in kill_reaches(record).items()
        },
        "false_alarms": [asdict(one) for one in accused([record])],
        "moves": [one.to_dict() for one in acceptances(record)],
        "power_cuts": [asdict(cut) for cut in record.power_cuts],
        "facts": record.facts,
        "problems": record.problems,
        "warnings": record.warnings,
        "files": record.files,
        "expectations": expectations(record),
        "programs": [asdict(run) for run in record.runs],
        "handler_runs": [run.to_dict() for run in record.handler_runs],
        "workload": record.workload.to_dict() if record.workload else None,
        "guests": sorted(record.guests),
        "logs": [
            {"node": node, "program": program, "file": path.name}
            for (node, program), path in sorted(record.logs.items())
        ],
        **(_datacenters(record) if isinstance(record, DatacentersRecord) else {}),
    }


def expectations(record: Record) -> list[dict[str, Any]]:
    """Return the verdicts in a JSON-serialisable form."""
    return [asdict(verdict) for verdict in record.verdicts]


def _deeds(record: Record) -> list[dict[str, Any]]:
    return [
        {
            "at": one.deed.at,
            "until": one.deed.until,
            "what": one.deed.what,
            "whom": list(one.deed.whom),
            "right_after": one.took,
            "step": one.deed.step,
            "packets": record.packets_of(one.deed),
        }
        for one in recoveries(record)
    ]


def _events(record: Record) -> list[dict[str, Any]]:
    return [
        {
            "at": record.events[key].at,
            "name": record.events[key].name,
            "by": record.events[key].by,
            "seconds": reach.times,
            "step": record.events[key].step,
            "reached": reach.delays,
            "missed": reach.missed,
        }
        for key, reach in event_reaches(record).items()
    ]


def _datacenters(record: DatacentersRecord) -> dict[str, Any]:
    pools = {
        name: {
            "members": list(pool.lives),
            "settled": settled(pool),
            "detections": detections(pool),
            "running members said failed": false_alarms(pool),
        }
        for name, pool in record.pools().items()
    }
    crossings = [{**asdict(one), "reached": record.delays_of(one)} for one in record.crossings]
    return {"pools": pools, "crossings": crossings}
