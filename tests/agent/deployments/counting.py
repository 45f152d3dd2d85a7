"""The model of who counts as a member, where an agent knows of one that it does not list. Pure.

A paused member counts at every agent, because the others still suspect it. A member that only the
disk of a restarted agent remembers blocks deployments and ``receipts -expect``, until it is retired.
"""

from typing import Any
lazy from collections.abc import Collection, Iterator, Mapping

lazy from tests.agent.deployments.history import Command, History, Machine

__all__ = ["judge_awaited", "judge_early", "judge_replacement", "judge_silent", "silent_members"]


def silent_members(history: History, selector: str, start: float, end: float) -> list[Machine]:
    """Return the selected machines that were paused from `start` to `end`, and known before."""
    silent: list[Machine] = []
    for silence in history.silences:
        if silence.began_at <= start and end < silence.ended_at:
            steady = history.steady(history.horizon(silence.began_at), end)
            silent += (one for one in steady if one.name == silence.name and one.matches(selector))
    return silent


def judge_silent(
    answer: Mapping[str, Any], silent: Collection[Machine], command: str
) -> Iterator[str]:
    """Judge a response of ``receipts -expect``. No member can answer for a paused one."""
    for machine in silent:
        if answer["Complete"]:
            yield f"D1 {command} exits with 0, but {machine.name} is paused"


def judge_early(command: Command, names: Collection[str]) -> Iterator[str]:
    """Judge a deployment at an agent that still awaits the selected members `names`."""
    claim = f"D16 the command for {command.deployment}"
    if command.status == 0:
        yield f"{claim} exited with 0, but {' '.join(names)} may still return"
    elif unnamed := [name for name in names if not any(name in line for line in command.lines)]:
        yield f"{claim} does not name {' '.join(unnamed)}"


def judge_replacement(history: History, command: Command) -> Iterator[str]:
    """Judge a good deployment at an agent whose former peers have all been replaced and retired."""
    event = command.deployment
    if command.status != 0:
        yield f"D16 the command for {event} exited with {command.status} after a replacement"
        return
    reached = {run.machine.name for run in history.runs_of(event) if run.has_succeeded}
    for machine in history.machines.values():
        is_selected = machine.matches(event.flags.to) and not machine.stays_off
        if is_selected and machine.name not in reached:
            yield f"D1 the command for {event} exited with 0, but {machine.name} has not run it"


def judge_awaited(answer: Mapping[str, Any], names: Collection[str], command: str) -> Iterator[str]:
    """Judge a response of ``receipts -expect`` at an agent that still awaits selected members."""
    if names and answer["Complete"]:
        yield f"D16 {command} exits with 0, but {' '.join(names)} may still return"
    elif unnamed := [name for name in names if name not in answer["Members"]]:
        yield f"D16 {command} does not name {' '.join(unnamed)}"
