"""``replay``: run a file of ``gossip record save`` again, offline."""

import argparse
import json
import sys
from datetime import UTC, datetime, time
from math import inf
from pathlib import Path
from typing import Any
lazy from collections.abc import Callable

from gossip.errors import GossipError, UnfitRecordError
from gossip.recording.format import MAX_FILE
from gossip.recording.record import Record
from simulations.commands.terminal import add_command, json_option, say, say_json
from simulations.replay import listing
from simulations.replay.limits import limited
from simulations.replay.replay import SETTINGS, Replay, running_core
from simulations.replay.report import as_json, as_lines, printable
lazy from simulations.commands.terminal import Subparsers

__all__ = ["add_to"]

DAY = 24 * 3600


def add_to(commands: Subparsers) -> None:
    """Add the subcommand."""
    command = add_command(
        commands,
        "replay",
        "run an agent's record again",
        "Feed a record to the core again, verify its output and list the status changes.",
        """examples:
  python -m simulations replay incident.rec --explain web-3
  python -m simulations replay incident.rec --set suspicion_mult=8 --until 12:03:30

A record of the default size takes a few seconds. Only the release that made a record
runs it. Any other lists its steps and its stored changes of status.

exit status: 1 when the run differs although no setting was changed,
2 when the file is refused.
""",
        parents=[json_option()],
    )
    add = command.add_argument
    add("file", type=Path, help="written by 'gossip record save'")
    add("--until", type=_moment, default=inf, help="HH:MM:SS in UTC, or seconds from the start")
    add("--explain", metavar="NODE", help="show only this member, with the reason for each change")
    add("--steps", action="store_true", help="list the recorded steps instead of running them")
    add(
        "--set",
        type=_setting,
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help=f"change a setting: {', '.join(SETTINGS)}",
    )
    command.set_defaults(do=replay)


def replay(options: argparse.Namespace) -> int:
    """Replay a file, or list its steps, and print the result."""
    try:
        with options.file.open("rb") as file:
            data = file.read(MAX_FILE + 1)
        with limited() as progress:
            try:
                if options.steps:
                    result, lines = _list(data, "", options, progress)
                else:
                    result, lines = _run(data, options, progress)
            except UnfitRecordError as error:
                result, lines = _list(data, str(error), options, progress)
    except (GossipError, OSError, MemoryError) as error:
        sys.stderr.write(f"error: {printable(str(error) or 'the record needs too much memory')}\n")
        return 2
    if options.json:
        say_json(result)
    else:
        say("\n".join(lines))
    return 1 if result.get("Difference") and not options.set else 0


def _run(
    data: bytes, options: argparse.Namespace, progress: Callable[[], object]
) -> tuple[dict[str, Any], list[str]]:
    run = Replay(data, dict(options.set))
    with running_core():
        run.run(run.start + _seconds(options.until, run.record.epoch + run.start), progress)
        result = as_json(run, options.explain)
        return result, as_lines(result, explain=options.explain)


def _list(
    data: bytes, reason: str, options: argparse.Namespace, progress: Callable[[], object]
) -> tuple[dict[str, Any], list[str]]:
    record = Record(data)
    until = record.start + _seconds(options.until, record.epoch + record.start)
    result = listing.as_json(record, reason, until, options.explain, progress)
    return result, listing.as_lines(result, explain=options.explain)


def _seconds(until: float | time, start: float) -> float:
    """Return the seconds from the Unix time `start`. A time of day means its next occurrence."""
    if not isinstance(until, time):
        return until
    moment = datetime.combine(datetime.fromtimestamp(start, UTC), until, until.tzinfo or UTC)
    return (moment.timestamp() - start) % DAY


def _moment(text: str) -> float | time:
    try:
        return time.fromisoformat(text) if ":" in text else float(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is neither HH:MM:SS nor seconds") from None


def _setting(text: str) -> tuple[str, object]:
    name, _, value = text.partition("=")
    if name not in SETTINGS:
        raise argparse.ArgumentTypeError(f"{name!r} is not one of {', '.join(SETTINGS)}")
    try:
        return name, json.loads(value.lower())
    except ValueError:
        raise argparse.ArgumentTypeError(f"{value!r} is not a number, true or false") from None
