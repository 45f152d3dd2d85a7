"""Generate the documentation's reference of commands from their definitions."""

from collections import Counter
lazy from collections.abc import Collection, Iterable, Iterator

from agent.commands import COMMANDS, JOBS
from agent.commands.support.base import FORMAT, HTTP_FLAGS, command_of
from agent.config.parse import AGENT_FLAGS
from agent.manual import Generated, escaped, table
lazy from agent.commands.support.base import Command
lazy from agent.flags import Flag

__all__ = ["REFERENCE"]

_CONFIGURATION = "[Configuration](configuration.md#settings)"
_LEAST_USES = 3


def _sections() -> Iterator[str]:
    for job, commands in JOBS.items():
        yield f"\n**{job}**\n\n"
        yield table(
            ("command", "what it does"),
            ((f"[`{name}`](#gossip-{name})", summary) for name, summary in commands.items()),
        )
    yield "\n## Common flags\n\n"
    yield _flags(HTTP_FLAGS)
    shared = _shared_flags()
    yield f"\n## Shared flags\n\nThe commands that take these name them.\n\n{_flags(shared)}"
    for name in COMMANDS:
        yield from _section(command_of(name), shared)


def _shared_flags() -> list[Flag]:
    """Return the flags that have the same help in several commands, so that it stands once."""
    flags = (flag for name in COMMANDS for flag in command_of(name).flags)
    uses = Counter(flag for flag in flags if flag not in HTTP_FLAGS and not _is_of_agent(flag))
    return [flag for flag, count in uses.items() if count >= _LEAST_USES]


def _section(command: Command, shared: Collection[Flag]) -> Iterator[str]:
    usage = f"gossip {command.name} {command.usage}".rstrip()
    yield f"\n## gossip {command.name}\n\n`{usage}`\n\n{escaped(command.text)}\n\n"
    has_common = set(HTTP_FLAGS) <= set(command.flags)
    common = HTTP_FLAGS if has_common else (FORMAT,)
    shown = [flag for flag in command.flags if flag not in common and not flag.hidden]
    if own := [flag for flag in shown if flag not in shared and not _is_of_agent(flag)]:
        yield f"{_flags(own)}\n"
    if command.name in {"agent", "validate"}:
        yield f"{_CONFIGURATION} lists its flags, each beside its key.\n\n"
    elif borrowed := sorted(f"`-{flag.name}`" for flag in shown if _is_of_agent(flag)):
        yield f"{_CONFIGURATION} describes {', '.join(borrowed)} and the agent's other flags.\n\n"
    others = sorted(f"[`-{flag.name}`](#shared-flags)" for flag in shown if flag in shared)
    if has_common:
        others.append("[common flags](#common-flags)")
    if others:
        yield f"Also: {', '.join(others)}.\n\n"
    yield _examples(command.examples)
    for heading, examples in command.more_examples.items():
        yield f"\n### {heading}\n\n{_examples(examples)}"


def _is_of_agent(flag: Flag) -> bool:
    """Whether the agent has the flag with the same meaning, so that its own page describes it."""
    described = {one.name: one.text for one in AGENT_FLAGS if one is not FORMAT}
    return described.get(flag.name) == flag.text


def _examples(examples: Iterable[tuple[str, str]]) -> str:
    """Return a block to copy from. It is no `sh` block, which the manual's tests would run."""
    lines = "".join(f"# {what}\n{line}\n" for line, what in examples)
    return f"```bash\n{lines}```\n"


def _flags(flags: Iterable[Flag]) -> str:
    shown = sorted((flag for flag in flags if not flag.hidden), key=lambda flag: flag.name)
    rows = ((f"`{flag.usage}`{'…' if flag.many else ''}", flag.text) for flag in shown)
    return table(("flag", "meaning"), rows)


REFERENCE = Generated(
    "python -m agent.commands.support.reference docs/reference/commands.md", _sections
)

if __name__ == "__main__":
    REFERENCE.main()
