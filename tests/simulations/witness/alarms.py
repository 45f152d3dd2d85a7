"""How often a running member was called failed. See "Figures" in ``plans.md``."""

from dataclasses import dataclass

from tests.simulations.witness.durations import end_of
from tests.simulations.witness.history import ALIVE, LEAVING, ROUNDING

RETURN_TIMEOUT = 45
"""Seconds after which a restarted node gives up a former peer that it has not heard of."""


@dataclass(frozen=True)
class Pause:
    node: str
    at: float
    until: float
    planned_until: float

    def covers(self, alarm):
        is_meanwhile = self.at <= alarm.moment.at <= self.until + ROUNDING
        return alarm.member == self.node and is_meanwhile


def _pauses(history):
    for number, step in history.steps("pause"):
        if history.before_step(number).nodes[step["nodes"]]:
            until = end_of(history, number)
            yield Pause(step["nodes"], step["at"], until, step["at"] + step["seconds"])


def compare_alarms(history, report, findings):
    alarms = list(_alarms(history))
    pauses = list(_pauses(history))
    false_alarms = [alarm for alarm in alarms if not any(one.covers(alarm) for one in pauses)]

    witnessed = {}
    for alarm in false_alarms:
        first = {"times": 0, "first_at": alarm.moment.at, "first_by": alarm.by}
        witnessed.setdefault((alarm.member, alarm.pool), first)["times"] += 1
    reported = {
        (one["member"], one["pool"]): {key: one[key] for key in ("times", "first_at", "first_by")}
        for one in report["false_alarms"]
    }
    for key in sorted(reported.keys() | witnessed.keys()):
        findings.compare(f"false alarms about {key}", reported.get(key), witnessed.get(key))

    in_pauses = sum(any(map(pause.covers, alarms)) for pause in pauses)
    for figure, count in (
        ("running members said failed", len(false_alarms)),
        ("paused members said failed", in_pauses if pauses else None),
    ):
        findings.compare(figure, report["figures"][figure], count)

    findings.count("false alarm", len(false_alarms))
    findings.count("false alarm in a pause", in_pauses)
    for alarm in false_alarms:
        if any(p.node == alarm.member and p.at < alarm.moment.at < p.planned_until for p in pauses):
            findings.count("false alarm after a pause that ended early")


def _alarms(history):
    """Yield each failure of a running member, unless it is old news of a real stop.

    A node that did not list the member before only repeats the latest verdict that another reached.
    """
    last_verdict_was_right = {}
    for failure in history.failures():
        key = (failure.pool, failure.member)
        is_running = failure.member in failure.moment.staying()
        if _is_own_verdict(failure):
            last_verdict_was_right[key] = not is_running
        if is_running and not last_verdict_was_right.get(key):
            yield failure


def _is_own_verdict(failure):
    if failure.status_before is None:
        began = failure.moment.nodes[failure.by].began
        return began > 0 and failure.moment.at - began >= RETURN_TIMEOUT
    return failure.status_before in {ALIVE, LEAVING}
