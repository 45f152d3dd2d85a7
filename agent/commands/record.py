"""``gossip record``: write the flight recorder's content to a file, or replay such a file.

A replay that differs marks the first difference. With ``-set``, a difference does not fail the
command. Another release's record is not run: the command lists what it stores, with times in UTC.
"""

lazy from pathlib import Path

from agent.commands.simulate import run_simulation
from agent.commands.support.arguments import subcommand
from agent.commands.support.base import HTTP_FLAGS, Command, CommandError
from agent.commands.support.requests import heading
from agent.flags import Flag, UsageError, as_argument
from gossip.system.paths import exists, is_file
lazy from agent.commands.support.base import Context
lazy from gossip.errors import RecordError
lazy from gossip.recording.record import Record
lazy from gossip.system.files import write_private

__all__ = ["COMMAND"]

TIMEOUT = 300.0
"""Seconds to wait. The agent rewrites every recorded message."""
_OPTIONS = ("payloads", "anonymous", "wan")
_OWN_FLAGS = {"save": _OPTIONS, "replay": ("until", "explain", "set", "steps", "json")}
_REPLAY_USAGE = "%(prog)s [-until=<time>] [-explain=<node>] [-set=<name=value>] [-steps] file"


def run(context: Context) -> int:
    """Run one subcommand."""
    action, args = subcommand(context, "record", _OWN_FLAGS)
    if len(args) != 1 or not args[0]:
        raise UsageError([f"{action} expects one file name"])
    return _save(context, args[0]) if action == "save" else _replay(context, args[0])


def _replay(context: Context, file: str) -> int:
    flags = context.flags
    options = [f"--{name}={flags.text(name)}" for name in ("until", "explain") if flags.text(name)]
    options += [f"--set={setting}" for setting in flags.list("set")]
    options += [f"--{name}" for name in ("steps", "json") if flags.on(name)]
    return run_simulation(
        context, "replay", [*options, "--", file], program="gossip record", usage=_REPLAY_USAGE
    )


def _save(context: Context, file: str) -> int:
    """Fetch the record and write it, readable only by its owner."""
    path = Path(file)
    query = {name: 1 for name in _OPTIONS if context.flags.on(name)}
    with heading("Error fetching the record"):
        data = context.client().get("/v1/agent/record", query, TIMEOUT).body
    try:
        if exists(path) and not is_file(path):
            raise CommandError(f"cannot write {path}: it is not a regular file")
        write_private(path, data)
    except OSError as error:
        raise CommandError(f"cannot write {path}: {error.strerror or error}") from None
    context.print_result(
        f"Saved {len(data)} bytes. Replay them with: gossip record replay {as_argument(str(path))}",
        {"File": str(path), "Bytes": len(data)},
    )
    if warning := _shortcoming(data):
        context.note(warning if context.json else f"Warning: {warning}")
    return 0


def _shortcoming(data: bytes) -> str:
    """Return a warning if the record does not reach the present. Only the file tells."""
    try:
        record = Record(data)
        if not record.paused:
            return ""
        end = max((step[2][0] for step in record.steps()), default=None)
    except RecordError as error:
        return f"the file cannot be replayed: {error}"
    extent = "has no steps" if end is None else f"ends at {record.clock(end)}"
    return f"the record {extent}, because the recorder is paused: {record.paused}"


COMMAND = Command(
    "record",
    "save|replay [options] file",
    "Saves the agent's recent gossip, so that an incident can be replayed offline. Gossip keys "
    "and the payloads of events and queries are replaced. Names, tags and addresses stay.\n\n"
    "replay needs no agent. It runs the file again and lists the status changes. Only the "
    "release that made a record runs it; any other lists its steps and stored changes. It exits "
    "with 1 when the run gives another result without -set, and with 2 when the file is refused.",
    flag_groups={
        "Options of save": (
            Flag("payloads", "Keep the payloads of events and queries."),
            Flag("anonymous", "Replace names, tags and addresses too."),
            Flag("wan", "Save the WAN pool of a server."),
        ),
        "Options of replay": (
            Flag("until", "Replay up to HH:MM:SS in UTC, or seconds from the start.", value="time"),
            Flag(
                "explain", "Show only this member, with the reason for each change.", value="node"
            ),
            Flag("set", "Replay with another value of a setting.", value="name=value", many=True),
            Flag("steps", "List the recorded steps instead of running them."),
        ),
    },
    flags=(
        Flag("json", "The simulator's spelling of -format=json.", hidden=True),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip record save incident.rec", "Save the record."),
        ("gossip record save -anonymous report.rec", "Save it for a public bug report."),
        ("gossip record replay -explain=web-3 incident.rec", "Tell what happened to web-3."),
        ("gossip record replay -set=suspicion_mult=8 incident.rec", "Try another setting."),
    ),
    run=run,
    words=tuple(_OWN_FLAGS),
)
