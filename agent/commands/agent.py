"""``gossip agent``: run an agent until it is told to stop."""

from __future__ import annotations

import signal
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from agent.commands.support.base import FORMAT, Command, CommandError, check_flags
from agent.config.parse import AGENT_FLAGS, SECRET_FLAGS, parse
from agent.config.schema import AgentConfigError
from agent.flags import UsageError, parse_flags
from agent.process.loading import load
from agent.secrets.in_flags import SecretFlags
from gossip.errors import GossipError
from gossip.ownership import exposure_of

if TYPE_CHECKING:
    from agent.commands.support.base import Context

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Read the configuration and run the agent; its exit code is ours."""
    check_flags(parse_flags((FORMAT,), _format_flags(context)))
    # A hangup, which ends a process that does not expect it, waits until the agent takes it: who wrote
    # a file and asks for a reload meanwhile gets one, as the old file may have been read already.
    before = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGHUP})
    try:
        return _run(context)
    except GossipError as error:
        raise CommandError(str(error)) from None
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _run(context: Context) -> int:
    argv = context.argv
    secrets = SecretFlags(SECRET_FLAGS)
    try:
        config = parse(argv, secrets)
    except AgentConfigError as error:
        raise UsageError(error.errors) from None
    for name in secrets.files:
        with suppress(OSError):  # it was moved meanwhile
            if problem := exposure_of(Path(name), "file"):
                context.note(problem)
    # Only now: a mistake in the configuration is reported without loading the agent.
    runner = load("agent.process.run")
    return int(runner.run(config, reload=lambda: parse(argv, secrets)))


def _format_flags(context: Context) -> list[str]:
    form = context.flags.text("format")
    return [f"-format={form}"] if form else []


COMMAND = Command(
    "agent",
    "[options]",
    "Starts an agent and runs it until it is interrupted. An agent is one member of a cluster and "
    "serves its HTTP interface.\n\n"
    "Settings come from the files named with -config-file and -config-dir and from these flags, which "
    "override the files. A file has the keys of Consul's configuration, in HCL or JSON; keys "
    "without a flag are described in the documentation. Other users of the machine see the arguments of "
    "a process: give a secret as -, which reads a line of stdin, or name a file with it. Every mistake is reported, and then the exit "
    "code is 1. -format=json gives these reports as JSON.",
    flags=AGENT_FLAGS,
    examples=(
        ("gossip agent -dev", "Try it out on this machine; `gossip -dev` is the same."),
        (
            "gossip agent -data-dir=/var/lib/gossip -retry-join=10.1.10.12",
            "Join a cluster, and go on trying while it is not there.",
        ),
        (
            "gossip agent -data-dir=/var/lib/gossip -encrypt-file=/etc/gossip.key",
            "Encrypt gossip with a key that no process list shows.",
        ),
        (
            "gossip agent -config-dir=/etc/gossip.d -log-level=debug",
            "Settings from files, one of them overridden.",
        ),
    ),
    run=run,
    parses=True,
)
