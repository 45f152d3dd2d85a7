"""What a search of deployments should exercise, and what one story has."""

from collections import Counter
lazy from collections.abc import Iterator

from tests.agent.deployments.versions import LOOPS, SUFFIXES, crashes_after, suffix_of
lazy from tests.agent.deployments.history import History
lazy from tests.agent.deployments.stage import Stage

__all__ = ["GRACE_SITUATIONS", "SITUATIONS", "situations_of"]

SITUATIONS = (
    "Deploy", "-retain", "-batch", "-healthy", "two commands at once", "KillCommands", "Resume",
    "ReuseId", "forgotten event", "Maintain", "Retag", "SetHandler", "Join", "join during a command",
    "Stop", "Kill", "left during a calm", "dead during a calm", "Partition", "FillDisk", "Truncate",
    "lost disk", "Incident", "successful run", "failed run", "status 0", "status 2",
    "receipts must give 0", "receipts must give 2", "receipts must give 0 or 2", "Rotate",
    "owed, but not run", "Outage", "Leave", "Retire", "-expect must give 0", "-expect must give 2",
    "-node", "check script", "check ttl", "check none", *(f"version{one}" for one in SUFFIXES),
    *(f"version{one}" for one in LOOPS), "crash within the gate", "crash after the gate",
    "crash loop repaired", "Repeat", "SetTags", "-retry-failed", "repeat that fires nothing",
    "completed by a retry", "retained rollback",
)  # fmt: skip
"""What a search should have exercised. The names with a capital are steps."""
GRACE_SITUATIONS = (
    "Pause", "role changed", "command at an agent that does not list a paused member",
    "-expect during a pause", "ReplaceAll",
)  # fmt: skip
"""The same for ``-with=graces``."""


def situations_of(stage: Stage) -> Counter[str]:
    """Count the situations of a story that has been played."""
    history = stage.history
    covered = Counter(stage.covered)
    covered.update(f"status {command.status}" for command in history.commands)
    covered.update("successful run" if one.has_succeeded else "failed run" for one in history.runs)
    covered.update(f"version{suffix_of(one.version)}" for one in history.runs)
    covered.update(f"check {one.machine.check}" for one in history.runs)
    covered["-node"] = sum(one.flags.to.startswith("^") for one in history.deployments)
    covered.update(_crash_loops(history))
    covered.update(_repeats(history))
    return covered


def _repeats(history: History) -> Iterator[str]:
    for command in history.commands:
        if command.retries_failed:
            if command.status == 0 and command.sent_at:
                yield "completed by a retry"
        elif command.is_unchanged:
            if command.flags.batch and command.status == 2 and not command.sent_at:
                yield "repeat that fires nothing"
        elif command.is_retained and not command.deployment.flags.retain:
            yield "retained rollback"


def _crash_loops(history: History) -> Iterator[str]:
    """Yield a situation for each gated command that has begun a crash loop, or ended one."""
    for command in history.commands:
        flags = command.deployment.flags
        runs = [run for run in history.runs_of(command.deployment) if run.has_succeeded]
        if not (flags.healthy and runs):
            continue
        if suffix_of(flags.version) in LOOPS:
            is_early = crashes_after(flags.version) < flags.healthy
            yield "crash within the gate" if is_early else "crash after the gate"
        elif command.status == 0 and any(map(history.replaces_loop, runs)):
            yield "crash loop repaired"
