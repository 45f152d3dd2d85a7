"""Compare valid settings with this machine: its addresses, its programs and its stored pool."""

import os
import re
import shlex
import shutil
import socket
from pathlib import Path
lazy from collections.abc import Iterator, Sequence

from agent.commands.setup import service
from agent.commands.support.base import CommandError
from agent.config.addresses import UNIX
from gossip.datadir.owner import Owner
from gossip.system.paths import exists
from gossip.system.records import from_data, read_line
lazy from agent.commands.setup.files import File
lazy from agent.config.schema import AgentConfig
lazy from agent.flags import ParsedFlags

__all__ = ["check_same_pool", "check_start", "flag_warnings", "handler_warnings", "owner_warnings"]


def check_same_pool(config: AgentConfig) -> None:
    """Refuse to move an agent that has run here. It would take its key into the other pool."""
    try:
        last_line = Path(config.data_dir, "owner").read_bytes().splitlines()[-1]
        owner = from_data(Owner, read_line(last_line))
    except FileNotFoundError, IndexError, ValueError:
        return
    if owner.datacenter != config.datacenter:
        pool = f'the datacenter "{owner.datacenter}"'
    elif not owner.keys:
        pool = "a pool without a gossip key"
    else:
        return
    raise CommandError(
        f"the agent of {config.data_dir} belongs to {pool}, so nothing was written. To start afresh,"
        " stop it, and remove that folder and all its settings, including its key"
    )


def check_start(config: AgentConfig, flags: ParsedFlags) -> None:
    """Refuse flags with which the service cannot start, since a second run could not mend them."""
    for address in (config.lan_bind, *config.http_binds):
        if address.startswith(UNIX):
            continue
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.bind((address, 0))
        except OSError as error:
            raise CommandError(
                f"the agent cannot listen at {address}: {error.strerror}; check -bind and -client"
            ) from None
    writable = (str(service.DATA_DIR), *flags.list("may-write"))
    for flag in ("log-file", "pid-file"):
        path = Path(flags.text(flag)).absolute()
        if flags.text(flag) and not any(path.is_relative_to(folder) for folder in writable):
            raise CommandError(
                f"flag -{flag}: the service can write only to {service.DATA_DIR}"
                " and to the folders of -may-write"
            )


def flag_warnings(flags: ParsedFlags, config: AgentConfig) -> Iterator[str]:
    """Warn of flags that are valid, but hardly what their author meant."""
    for name in dict.fromkeys(name for name, value in flags.given if str(value).endswith("\r")):
        yield f"flag -{name}: ends with a carriage return; save the script with LF line endings"
    tags = [pair.partition("=")[0] for pair in dict.fromkeys(flags.list("tag"))]
    for name in dict.fromkeys(name for name in tags if tags.count(name) > 1):
        yield (
            f"flag -tag: {name} has one value, so only the last counts. For several roles, use"
            " a tag for each, as in -tag=web=yes -tag=api=yes"
        )
    has_limit = config.event_handler_timeout or "event-handler-timeout" in flags.values
    if any("latest:" in entry for entry in flags.list("event-handler")) and not has_limit:
        yield (
            "handlers have no time limit, so one that hangs also blocks the rollback;"
            " set one, as with -event-handler-timeout=10m"
        )


def owner_warnings(missing: Sequence[File], folder: Path) -> Iterator[str]:
    """Warn if root writes secrets to a user's folder, whose agent could then not start."""
    secrets = [str(file.path) for file in missing if file.is_secret]
    if secrets and os.geteuid() == 0 and exists(folder) and (owner := folder.stat().st_uid):
        command = shlex.join(["chown", str(owner), *secrets])
        yield (
            f"{folder} belongs to another user, whose agent cannot read the secrets that root"
            f" writes. Before that agent starts or reloads: {command}"
        )


def handler_warnings(config: AgentConfig, *, as_service: bool) -> Iterator[str]:
    """Warn now of a wrong path, which would otherwise fail the first deployment."""
    for entry in config.event_handlers:
        program = entry.split("=", 1)[-1].split()[0]
        if not re.fullmatch(r"[\w.-]*/[\w./-]+", program):
            continue  # only the shell knows what this runs
        if not program.startswith("/"):
            yield f"handler {program} depends on where the agent starts; give its full path"
        elif not shutil.which(program):
            yield f"handler {program} is missing or not executable; install it before you deploy"
        elif as_service and not service.user_may("-x", Path(program)):
            yield f"the service's user cannot run {program}; install it in /usr/local/bin, mode 755"
