"""``gossip init``: set up this machine. Everything is planned and checked before the first write."""

from __future__ import annotations

import re
import shlex
import shutil
from copy import copy
from pathlib import Path
from typing import TYPE_CHECKING

from agent.commands.setup import service
from agent.commands.setup.ci import ci_files
from agent.commands.setup.files import create, missing_files
from agent.commands.setup.invitation import read_invitation
from agent.commands.setup.running import await_agent, client_for, read_config
from agent.commands.setup.settings import plan_settings
from agent.commands.support.base import Command, CommandError
from agent.config.consul_keys import CONSUL_FLAGS
from agent.config.parse import AGENT_FLAGS
from agent.config.schema import AgentConfigError
from agent.flags import Flag, UsageError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from agent.commands.setup.files import File
    from agent.commands.support.base import Context
    from agent.config.schema import AgentConfig
    from agent.flags import ParsedFlags

__all__ = ["COMMAND"]

_REFUSED = {
    "dev": "such an agent keeps nothing; try -dir instead",
    **dict.fromkeys(
        ("config-file", "config-dir", "config-format"),
        f"put your files into {service.CONFIG_DIR} or -dir, where they are checked and kept",
    ),
    **dict.fromkeys(("snapshot", *CONSUL_FLAGS), "this agent has no such setting"),
}
"""The agent's flags that cannot be written to a file."""
_SHOWN = {"bind", "event-handler", "format", "hcl", "node", "notify", "notify-file", "tag"}
"""The agent's flags that the help repeats."""


def run(context: Context) -> int:
    """Write the files, and start the service unless ``-dir`` is given."""
    if errors := list(_usage_errors(context.flags)):
        raise UsageError(errors)
    try:
        _set_up(context)
    except AgentConfigError as error:
        raise UsageError(error.errors) from None
    except BrokenPipeError:
        raise
    except OSError as error:
        place = error.filename2 or error.filename or "cannot write"
        raise CommandError(f"{place}: {error.strerror or error}") from None
    return 0


def _usage_errors(flags: ParsedFlags) -> Iterator[str]:
    given = flags.values
    if flags.args:  # not quoted, because it may be an invitation
        yield "this command takes only flags; pass an invitation with -invitation=FILE or -"
    if len({value for name, value in flags.given if name == "ci"}) > 1:
        yield "flag -ci: takes one event; add further rules to ci.hcl afterwards"
    for name, value in flags.given:
        if name in _REFUSED:
            yield f"flag -{name}: {_REFUSED[name]}"
        elif not str(value.split("=", 1)[-1] if name == "tag" else value).strip():
            yield f"flag -{name}: has an empty value; is a shell variable unset?"
        elif re.search(r"[\ud800-\udfff]", str(value)):
            yield f"flag -{name}: is not valid UTF-8"
        elif name in {"may-write", "may-restart"} and "dir" in given:
            yield f"flag -{name}: is a right of the service, and -dir installs none"
        elif name == "data-dir" and "dir" not in given and Path(value) != service.DATA_DIR:
            yield f"flag -data-dir: the service keeps its state in {service.DATA_DIR}"
    if "datacenter" not in given and "invitation" not in given:
        yield (
            "name a new pool, as with -datacenter=prod, which keeps it apart from other pools;"
            " or join one with -invitation"
        )


def _set_up(context: Context) -> None:
    flags = context.flags
    is_service = "dir" not in flags.values
    folder = service.CONFIG_DIR if is_service else Path(flags.text("dir")).expanduser().resolve()
    data_dir = service.DATA_DIR if is_service else folder / "data"
    may_write, may_restart = flags.list("may-write"), flags.list("may-restart")
    units = service.service_files(may_write, may_restart) if is_service else []
    if is_service and not flags.on("dry-run"):
        service.check_machine(may_write, may_restart)
    invitation = read_invitation(flags.text("invitation")) if flags.text("invitation") else None
    settings, config = plan_settings(flags, invitation, folder, data_dir)
    ci, job = ci_files(flags.text("ci"), config, folder) if flags.text("ci") else ([], "")
    files = [*settings, *ci, *units]
    missing = missing_files(files)
    has_seeds = bool(config.retry_join or config.start_join or config.discover)
    has_pools_key = bool(invitation) or "encrypt" in flags.values
    for warning in (*config.warnings(), *_handler_warnings(config)):
        context.note(warning)
    if has_seeds and not has_pools_key and folder / "encrypt.hcl" in {f.path for f in missing}:
        context.note("this founds a pool with a new key; to join an existing one, use -invitation")
    if flags.on("dry-run"):
        _show(context, files, missing)
        return

    if is_service:
        for warning in service.create_user(may_write):
            context.note(warning)
    _write(context, missing, service.USER if is_service else None)
    config = read_config(folder)
    lines = [] if missing else ["All files are in place, and none was changed."]
    if is_service:
        service.start(files)
        alive = await_agent(config, must_join=has_seeds and has_pools_key)
        lines.append(f'{config.node_name} runs in "{config.datacenter}". Live members: {alive}.')
    steps = _next_steps(config, None if is_service else folder, flags)
    if context.json:
        written = [str(file.path) for file in missing]
        context.print_json({"Written": written, "Next": list(steps.values()), "CI": job})
    else:
        lines += [f"\n{job.strip()}"] if job else []
        lines += (f"\n{purpose}:\n  {command}" for purpose, command in steps.items())
        context.print("\n".join(lines))


def _write(context: Context, files: Sequence[File], group: str | None) -> None:
    """Report each file at once, because a later step may fail."""
    for file in files:
        create(file, group)
        if not context.json:
            context.print(f"Wrote {file.path}{' (secret)' if file.is_secret else ''}")


def _handler_warnings(config: AgentConfig) -> Iterator[str]:
    """Warn now of a wrong path, which would otherwise fail the first deployment."""
    for entry in config.event_handlers:
        program = entry.split("=", 1)[-1].split()[0]
        if not re.fullmatch(r"[\w.-]*/[\w./-]+", program):
            continue  # only the shell knows what this runs
        if not program.startswith("/"):
            yield f"handler {program} depends on where the agent starts; give its full path"
        elif not shutil.which(program):
            yield f"handler {program} is missing or not executable; install it before you deploy"


def _show(context: Context, files: Sequence[File], missing: Sequence[File]) -> None:
    shown = [
        {"Path": str(f.path), "Exists": f not in missing, "Text": None if f.is_secret else f.text}
        for f in files
    ]
    if context.json:
        context.print_json({"Files": shown})
        return
    for file in shown:
        context.print(f"==> {file['Path']}{' (exists)' if file['Exists'] else ''}")
        context.print(str(file["Text"] or "(secret)\n"))
    context.print("This was a dry run, so nothing was written.")


def _next_steps(config: AgentConfig, folder: Path | None, flags: ParsedFlags) -> dict[str, str]:
    """The commands to type next, by purpose. `folder` is that of ``-dir``."""
    shared = {"tag", "event-handler", "event-handler-timeout", "may-write", "may-restart"}
    same = [f"-{name}={value}" for name, value in flags.given if name in shared]
    place = [f"-dir={folder}"] if folder else []
    gossip = ["gossip"] if folder else ["sudo", "gossip"]
    steps = {}
    if folder:
        steps["Start the agent"] = shlex.join(["gossip", "agent", f"-config-dir={folder}"])
    invite = shlex.join([*gossip, "invite", *place])
    remote = shlex.join([*gossip, "init", "-invitation=-", *place, *same])
    if "'" in remote:  # ssh passes the words through a second shell
        remote = shlex.quote(remote)
    steps["Invite a machine"] = f"{invite} | ssh HOST {remote}"

    address = client_for(config).address
    event = [*(gossip if address.startswith("unix:") else ["gossip"]), "event"]
    if address.removeprefix("http://") != "127.0.0.1:8500":
        event.append(f"-http-addr={address}")
    event += (f"-where={name}={value}" for name, value in config.tags.items() if value)
    event += ("-retain", "-batch=1", "-healthy=30s", "-wait=5m")
    names = [name for plan in config.all_watches for name in plan.latest]
    purpose = "Deploy" if names else "Once members have a handler latest:deploy=COMMAND, deploy"
    name = flags.text("ci") or next(iter(names), "deploy")
    steps[f"{purpose} to one machine at a time"] = shlex.join([*event, name, "VERSION"])
    return steps


def _agent_flags() -> Iterator[Flag]:
    for flag in map(copy, AGENT_FLAGS):
        if flag.name == "datacenter":
            flag.text = "Name of a new pool, such as prod. Members of other pools are rejected."
        else:
            flag.hidden = flag.name not in _SHOWN
        yield flag


COMMAND = Command(
    "init",
    "[options]",
    "Sets up this machine: founds a pool with -datacenter, or joins one with -invitation. It takes "
    "the flags of `gossip agent`, checks them, and writes them to /etc/gossip-agent, with a gossip "
    "key, -expect-back=10m and -rejoin. It then creates the service's user, starts the systemd "
    "unit, and waits until the agent answers and has joined.\n\n"
    "It is safe to repeat, because it replaces no file. If one differs, it writes nothing and exits "
    "with 1. To change a setting later, edit its file. Your own files in the folder are checked "
    "and kept.",
    flags=(
        Flag("invitation", "File with the line of `gossip invite`, or - for stdin.", value="path"),
        Flag("may-write", "Directory that handlers may write to.", value="dir", many=True),
        Flag("may-restart", "Unit that handlers may restart.", value="unit", many=True),
        Flag("ci", "Let a CI job fire this event here, over HTTPS with a token.", value="event"),
        Flag(
            "dir",
            "Keep everything in this folder and start nothing. Needs neither root nor systemd.",
            value="dir",
        ),
        Flag("dry-run", "Show the files without their secrets, and write nothing."),
        *_agent_flags(),
    ),
    examples=(
        (
            "gossip init -datacenter=prod -tag=app=web -event-handler=latest:deploy=/opt/deploy",
            "Found a pool, as root.",
        ),
        ("gossip init -invitation=- -tag=app=web", "Join it, with `gossip invite` piped in."),
        ("gossip init -datacenter=test -dir=pool", "Prepare `gossip agent -config-dir=pool`."),
    ),
    run=run,
)
