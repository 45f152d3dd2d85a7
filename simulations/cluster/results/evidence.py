"""Choose the lines of outputs and logs that explain a failure."""

import re
import signal
from collections import deque
from datetime import UTC, datetime
from itertools import islice
lazy from collections.abc import Iterable, Iterator
lazy from pathlib import Path

from gossip.system.paths import is_file
from simulations.local.ports import GOSSIP_PORT, HTTP_PORT
from simulations.local.program import earlier_log
from simulations.reports.junit import Excerpt
from simulations.reports.text import shortened
lazy from simulations.cluster.results.record import Deed, Record

__all__ = [
    "end_of_log",
    "fault_logs",
    "logs_around",
    "output_excerpts",
    "port_hint",
    "status_text",
    "time_stamp",
]

FIRST_LINES = 5
"""As many as the terminal shows of one excerpt, so that it shows the very first line."""
LAST_LINES = 20
LINES_BEFORE = 12
LINES_AFTER = 4
SECONDS_AFTER = 2.0
MAX_FAULT_LOGS = 6
"""Excerpts from the time of earlier faults that one failure shows."""
WIDTH = 300
"""Characters after which a line of output is cut."""
_STAMP = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}")
_PORT_TAKEN = re.compile(r"address (already )?in use|addrinuse", re.IGNORECASE)


def port_hint(output: str) -> str:
    """Return an addition to an error's message if `output` complains of a port that is taken."""
    if not _PORT_TAKEN.search(output):
        return ""
    return (
        '; a port is in use. With network = "isolated", each node has its own ports, '
        f"of which our agent takes {GOSSIP_PORT} (gossip) and {HTTP_PORT} (HTTP)"
    )


def status_text(status: int) -> str:
    """Describe an exit status, which is negative for a signal."""
    if status >= 0:
        return f"exit status {status}"
    return f"signal {-status} ({signal.strsignal(-status)})"


def output_excerpts(text: str, file: str = "") -> Iterator[Excerpt]:
    """Yield the first and the last lines of an output, which was saved in `file`."""
    lines = text.strip("\n").rstrip().splitlines()
    saved = f" (saved in {file})" if file else ""
    if len(lines) > FIRST_LINES:
        yield Excerpt("First output", _shown(lines[:FIRST_LINES]))
        yield Excerpt(f"Last output{saved}", _shown(lines[FIRST_LINES:][-LAST_LINES:]))
    elif lines:
        yield Excerpt(f"Output{saved}", _shown(lines))


def end_of_log(log: Path) -> Excerpt:
    """Return the last lines of a log."""
    lines = deque((line for _, line in _stamped_lines(log)), maxlen=LAST_LINES)
    return Excerpt(f"The end of {log.name}", _shown(lines) or ["(empty)"])


def logs_around(record: Record, node: str, at: float) -> Iterator[Excerpt]:
    """Yield the lines around second `at` from each log of a node, the agent's last."""
    moment = time_stamp(record.epoch + at)
    end = time_stamp(record.epoch + at + SECONDS_AFTER)
    paths = _program_logs(record, node)
    if agent_log := record.logs.get((node, "")):
        paths.append(agent_log)
    for path in paths:
        before: deque[str] = deque(maxlen=LINES_BEFORE)
        after: list[str] = []
        for stamp, line in _stamped_lines(path):
            if stamp > end or len(after) == LINES_AFTER:
                break
            (before if stamp <= moment else after).append(_in_plan_time(line, record.epoch))
        if before or after:
            title = f"{path.name} around {at:.1f} s, {moment[11:]}Z"
            yield Excerpt(title, _shown([*before, *after]), len(after))


def fault_logs(record: Record, before: float) -> Iterator[Excerpt]:
    """Yield what programs logged during the faults of their nodes, the latest fault first.

    A check often finds the damage long after the fault, and on another node.
    """
    faults = [deed for deed in record.deeds if deed.is_fault and deed.at <= before]
    excerpts = (
        _during(fault, path, record.epoch)
        for fault in sorted(faults, key=lambda deed: -deed.at)
        for node in fault.whom
        for path in _program_logs(record, node)
    )
    return islice((excerpt for excerpt in excerpts if excerpt.lines), MAX_FAULT_LOGS)


def _during(fault: Deed, log: Path, epoch: float) -> Excerpt:
    start = time_stamp(epoch + fault.at)
    end = time_stamp(epoch + fault.until + SECONDS_AFTER)
    lines = [line for stamp, line in _stamped_lines(log) if start <= stamp <= end]
    if (extra := len(lines) - FIRST_LINES - LAST_LINES) > 1:
        lines[FIRST_LINES:-LAST_LINES] = [f"({extra} lines left out)"]
    lines = [_in_plan_time(line, epoch) for line in lines]
    return Excerpt(f"{log.name} from the fault at {fault.at:.1f} s ({fault.what})", _shown(lines))


def _program_logs(record: Record, node: str) -> list[Path]:
    logs = sorted(record.logs.items())
    return [path for (owner, program), path in logs if owner == node and program]


def _shown(lines: Iterable[str]) -> list[str]:
    return [shortened(line.rstrip("\r\n").expandtabs(), WIDTH) for line in lines]


def _in_plan_time(line: str, epoch: float) -> str:
    """Replace a line's time of day by the second of the plan, which the rest of a report uses."""
    stamp, _, text = line.partition(" ")
    try:
        at = datetime.strptime(stamp, "%Y-%m-%dT%H:%M:%S.%f%z").timestamp() - epoch
    except ValueError:
        return line
    return f"{at:7.3f} s  {text}"


def time_stamp(unix: float) -> str:
    """Format a time as the logs do: in UTC, but without the final Z."""
    return datetime.fromtimestamp(unix, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f")[:-3]


def _stamped_lines(log: Path) -> Iterator[tuple[str, str]]:
    """Yield the time and the text of each line, beginning with the log's earlier file."""
    stamp = ""
    for path in (earlier_log(log), log):
        if is_file(path):
            with path.open(encoding="utf-8", errors="backslashreplace", newline="\n") as file:
                for line in file:
                    if found := _STAMP.match(line):  # the lines of a traceback have none
                        stamp = found[0]
                    yield stamp, line
