"""Words the past troubles in a member's explanation, for ``explain``."""

lazy from collections.abc import Iterator
lazy from typing import Any

from agent.commands.support.moments import length_of, local_moment

__all__ = ["trouble_lines"]

_ENDINGS = {
    "recovered": "recovered at {end}",
    "removed": "removed at {end}",
    "unwatched": "report_checks was turned off before its end",
    "unknown": "its end is unknown",
    "": "not over yet",
}


def trouble_lines(checks: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the lead and the text of each line, oldest trouble first. They still have to be escaped."""
    if not checks["Known"]:
        return
    if checks["Troubles"] is None:
        yield "  ", "Its warnings and past troubles are unknown: it did not list them."
        return
    shown = {check["CheckID"]: check["Output"] for check in checks["Failing"]}
    for trouble in reversed(checks["Troubles"]):
        yield "  Trouble: ", _summary(trouble)
        is_repeat = not trouble["Ending"] and trouble["Output"] == shown.get(trouble["CheckID"])
        if not is_repeat and (output := " ".join((trouble["Output"] or "").split())):
            yield "    Output: ", output
    if omitted := checks["TroublesOmitted"]:
        yield "  ", f"Troubles that are not shown: {omitted}."
    hidden = checks["OutputHidden"]
    if checks["Troubles"] and hidden and hidden not in checks["Notes"]:
        yield "  ", hidden


def _summary(trouble: dict[str, Any]) -> str:
    service = f" of {trouble['ServiceName']}" if trouble["ServiceName"] else ""
    start = local_moment(trouble["Start"]) if trouble["Start"] else "an unknown time"
    ending = _ENDINGS.get(trouble["Ending"], _ENDINGS["unknown"])
    ending = ending.format(end=local_moment(trouble["End"]))
    length = f" ({length_of(trouble)})" if trouble["Start"] and trouble["End"] else ""
    restart = " Its agent was restarted meanwhile." if trouble["SpansRestart"] else ""
    return f'"{trouble["Name"]}"{service} became critical at {start}; {ending}{length}.{restart}'
