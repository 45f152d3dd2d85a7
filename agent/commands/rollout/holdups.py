"""Says which checks hold a rollout up, while it waits for them.

The words are the agent's, which names a check only to a token that may read it. A check's output
can hold secrets, so a rollout never shows it. `gossip explain` does, to a token that may read it.
"""

from math import inf
lazy from collections.abc import Callable, Mapping

from agent.commands.support.receipts import listed
from agent.deploy.verdict import UNHEALTHY
lazy from agent.commands.rollout.turn import Turn
lazy from agent.deploy.verdict import ObservedState

__all__ = ["Holdups"]

PROMPT_LINES = 5
"""Lines of one wait that are printed at once. A large batch may have a cause for each member."""
LINE_INTERVAL = 30.0
"""Seconds between any further lines."""
RESULT_DELAY = 5.0
"""Seconds for which a check's last result may be missing without a line. Every turn waits for it."""
START_DELAY = 5.0
"""Seconds after a handler in which no check is named. A good application needs them to start."""


class Holdups:
    """The causes of one wait, such as that for a batch. `note` prints each once for a member."""

    def __init__(self, note: Callable[[str], None]) -> None:
        self._note = note
        self._named: dict[str, set[str]] = {}
        self._awaited_since: dict[str, float] = {}
        self._at_gate_since: dict[str, float] = {}
        self._lines = 0
        self._printed_at = -inf

    def see(
        self, turns: Mapping[str, Turn], observations: Mapping[str, ObservedState], now: float
    ) -> None:
        """Print a "Waiting for" line for the members that a check keeps from passing ``-healthy``.

        The batch calls this after each poll, so that the user learns why it waits. `_cause` chooses
        the text for each observed member, and `name` omits repeats and limits the rate.

        Args:
            turns: by member name. `Turn.see` must already have been given `observations`.
            observations: what the poll returned, by member name.
            now: the time on the rollout's clock, in seconds.
        """
        causes = {
            name: self._cause(name, turns[name], observed, now)
            for name, observed in observations.items()
        }
        self.name(causes, now)

    def name(self, causes: Mapping[str, str], now: float) -> None:
        """Print one "Waiting for" line per cause, with the members for which that cause is new.

        `causes` maps member names to texts, and empty texts are skipped. After `PROMPT_LINES`
        lines, at most one is printed per `LINE_INTERVAL`. A line that this limit suppresses is not
        queued: it appears only if a later call passes the cause again.
        """
        members: dict[str, list[str]] = {}
        for name, cause in causes.items():
            if cause and cause not in self._named.get(name, ()):
                members.setdefault(cause, []).append(name)
        for cause, names in members.items():
            if self._lines >= PROMPT_LINES and now < self._printed_at + LINE_INTERVAL:
                return
            self._note(f"Waiting for {listed(names)}: {cause}")
            self._lines += 1
            self._printed_at = now
            for name in names:
                self._named.setdefault(name, set()).add(cause)

    def _cause(self, name: str, turn: Turn, observed: ObservedState, now: float) -> str:
        """Return why a member has not passed ``-healthy``, or "" if there is nothing to report.

        Only a member in the state `unhealthy` has a cause. It is one of these:

        * The member is not healthy now. This is withheld for its first `START_DELAY` in that state.
        * It lacks only a check's result from the end of the period, and has for `RESULT_DELAY`.
        * A check that no line has named was critical between two polls, which restarted the period.
          This too is withheld if it happened within `START_DELAY`.

        The text has no running count of seconds, because `name` recognizes a repeat by its text.
        """
        if not turn.awaits_check:
            self._awaited_since.pop(name, None)
        if turn.receipt["State"] != UNHEALTHY:
            return ""
        started_by = self._at_gate_since.setdefault(name, now) + START_DELAY
        if observed.unhealthy:
            return observed.unhealthy if now >= started_by else ""
        if turn.awaits_check:
            is_late = now >= self._awaited_since.setdefault(name, now) + RESULT_DELAY
            return turn.receipt["Problem"] if is_late and observed.unchecked else ""
        is_named = any(observed.recovered in cause for cause in self._named.get(name, ()))
        was_starting = now - observed.healthy_for < started_by
        if observed.recovered and not (is_named or was_starting):  # critical between two looks
            return f"{observed.recovered} was critical, so the time of -healthy began again"
        return ""
