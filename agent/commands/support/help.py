"""Lays out the help of a command, and the topic ``gossip help connection``.

A command's help explains its own flags first. It only names the connection flags, which are the
same for every command that talks to an agent. The topic explains those once.
"""

lazy from collections.abc import Iterable, Iterator

from agent.commands.support.base import CONNECTION_FLAGS
from agent.flags import FORMAT, wrap
lazy from agent.commands.support.base import Command
lazy from agent.flags import Flag

__all__ = ["command_help", "connection_help"]

_CONNECTION = (
    "The commands that list these options reach an agent with them. They say where the agent's "
    "HTTP interface is, which token to send, and which certificates to use for https. An option "
    "overrides its environment variable."
)
_CONNECTION_EXAMPLES = (
    ("gossip members -http-addr=127.0.0.1:8510", "Ask an agent on another port."),
    (
        "gossip members -http-addr=https://web-1:8501 -ca-file=ca.pem -token-file=ci.token",
        "Ask another machine's agent, over https and with a token.",
    ),
)


def command_help(command: Command) -> str:
    """Return the text of ``gossip <command> -help``."""
    return _joined(
        f"Usage: gossip {command.name} {command.usage}".rstrip(),
        *(wrap(paragraph, "  ") for paragraph in command.text.split("\n\n")),
        *_examples(command.examples),
        *_more_subcommands(command),
        *_own_flags(command),
        *_connection_flag_names(command),
    )


def connection_help() -> str:
    """Return the text of ``gossip help connection``."""
    return _joined(
        "Usage: gossip <command> [connection options]",
        wrap(_CONNECTION, "  "),
        *_examples(_CONNECTION_EXAMPLES),
        *_flags("Connection options", CONNECTION_FLAGS),
    )


def _joined(*paragraphs: str) -> str:
    return "\n\n".join(paragraphs) + "\n"


def _examples(examples: Iterable[tuple[str, str]]) -> Iterator[str]:
    yield "Examples"
    for line, effect in examples:
        yield wrap(effect, "  ")
        yield f"    $ {line}"


def _more_subcommands(command: Command) -> Iterator[str]:
    """Name the subcommands that few users need, in one line for each group."""
    lines = []
    for heading, examples in command.more_examples.items():
        names = [line.removeprefix(f"gossip {command.name} ").split()[0] for line, _ in examples]
        lines.append(wrap(f"{heading}: {', '.join(names)}", "  "))
    if lines:
        yield "More subcommands"
        yield "\n".join(lines)


def _own_flags(command: Command) -> Iterator[str]:
    """Explain the flags of each group in their given order, and then the rest by alphabet."""
    elsewhere = set(CONNECTION_FLAGS)
    for heading, group in command.flag_groups.items():
        yield from _flags(heading, group)
        elsewhere.update(group)
    rest = [flag for flag in command.flags if flag not in elsewhere]
    rest.sort(key=lambda flag: (flag.name == FORMAT.name, flag.name))  # all share -format: last
    yield from _flags("Other options" if command.flag_groups else "Options", rest)


def _flags(heading: str, flags: Iterable[Flag]) -> Iterator[str]:
    if shown := [flag for flag in flags if not flag.hidden]:
        yield heading
        for flag in shown:
            yield f"  {flag.usage}\n{wrap(flag.help, '     ')}"


def _connection_flag_names(command: Command) -> Iterator[str]:
    # Flags compare by identity, so the -ca-file of `gossip store`, which is for etcd, is its own.
    if names := [f"-{flag.name}" for flag in CONNECTION_FLAGS if flag in command.flags]:
        yield "Connection options (`gossip help connection` explains them)"
        yield wrap(", ".join(names), "  ")
