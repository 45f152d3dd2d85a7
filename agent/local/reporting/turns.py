"""Decides which of this agent's incident IDs its tag shows. Pure.

Usually all fit. Otherwise they take turns, so that each incident still opens and ends by itself:

    has news --a place is free--> shown --for a `TURN`--> announced, and may be omitted
        ^                                                     |
        +----------------- its state changes -----------------+
"""

from dataclasses import dataclass
lazy from collections.abc import Collection, Mapping

from agent.model.fail_tag import FAIL_TAG, MAX_WORDS, KeyState, tag_for

__all__ = ["Turns"]

TURN = 20.0
"""Seconds for which the tag shows news at least. An incident opens within that time."""
RECOVERY_SHOWN = 60.0
"""Seconds for which the tag shows a recovery."""
RETURN_TIME = 10.0
"""Seconds for which an ID that returns to the tag is shown as restored.

It would look new otherwise, and a member that took it would get no message.
"""


@dataclass(slots=True)
class _Word:
    """One incident ID. Lengths are seconds.

    Attributes:
        shown_for: how long the tag has had this state.
        returns_in: what is left of `RETURN_TIME`.
    """

    state: KeyState
    is_shown: bool = False
    shown_for: float = 0.0
    returns_in: float = 0.0

    @property
    def is_open(self) -> bool:
        return self.state in {KeyState.FAILING, KeyState.RESTORED}

    @property
    def has_news(self) -> bool:
        return self.shown_for < TURN and self.state is not KeyState.RESTORED

    @property
    def shown_state(self) -> KeyState:
        return KeyState.RESTORED if self.is_open and self.returns_in > 0 else self.state

    def advance(self, seconds: float) -> None:
        if self.shown_state is self.state:
            self.shown_for += seconds
        self.returns_in -= seconds

    def omit(self) -> None:
        if self.is_shown or self.state is KeyState.RESTORED:
            self.returns_in = RETURN_TIME
        if self.has_news:
            self.shown_for = 0.0  # half a turn may have opened nothing
        self.is_shown = False


class Turns:
    """The open incident IDs of one agent, and the ended ones that it still announces."""

    def __init__(self, restored: Mapping[str, KeyState]) -> None:
        self._words = {key: _Word(state) for key, state in restored.items()}  # oldest first
        self._choose()

    def tags(self) -> dict[str, str]:
        """Return the tag to announce, if any."""
        shown = {key: one.shown_state for key, one in self._words.items() if one.is_shown}
        return {FAIL_TAG: tag_for(shown, has_more=len(shown) < len(self._words))} if shown else {}

    def may_take(self, key: str) -> bool:
        """Whether a check can join a gathering ID. One that waits for a turn misses the message."""
        if word := self._words.get(key):
            return word.is_shown and word.state is not KeyState.RECOVERED
        return len(self._words) < MAX_WORDS or not any(one.has_news for one in self._words.values())

    def waiting_key(self) -> str:
        """Return an open ID that the tag has never shown, or nothing."""
        for key, word in self._words.items():
            if word.is_open and not word.is_shown and not word.returns_in:
                return key
        return ""

    def advance(self, seconds: float, unsettled: Collection[str]) -> None:
        """Count the time that has passed. A turn does not end while its ID is `unsettled`."""
        for key, word in self._words.items():
            if word.is_shown:
                word.advance(seconds)
            if word.is_open and key in unsettled:
                word.shown_for = min(word.shown_for, TURN / 2)

    def update(self, keys: Mapping[str, KeyState], recovered: Collection[str]) -> None:
        """Take the open IDs, and those that have just recovered."""
        states = {key: KeyState.REMOVED for key, word in self._words.items() if word.is_open}
        states |= dict.fromkeys(recovered, KeyState.RECOVERED)
        for key, state in {**states, **keys}.items():
            word = self._words.setdefault(key, _Word(state))
            if word.state is not state:
                word.state = state
                word.shown_for = 0.0
        self._forget_ends()
        self._choose()

    def _forget_ends(self) -> None:
        for key, word in list(self._words.items()):
            if not word.is_open and word.shown_for >= RECOVERY_SHOWN:
                del self._words[key]
        rest = {key: one for key, one in self._words.items() if one.state is not KeyState.REMOVED}
        if len(rest) <= MAX_WORDS:  # a tag that omits nothing shows a removal by the ID's absence
            self._words = rest

    def _choose(self) -> None:
        def urgency(key: str) -> tuple[bool, ...]:
            word = self._words[key]
            if word.has_news:
                return True, word.is_shown, word.is_open
            # A sender that misses an end keeps the alarm open for as long as the tag omits any ID.
            return False, not word.is_open, word.is_shown

        room = MAX_WORDS if len(self._words) <= MAX_WORDS else MAX_WORDS - 1
        chosen = sorted(self._words, key=urgency)[-room:]
        for key, word in self._words.items():
            if key in chosen:
                word.is_shown = True
            else:
                word.omit()
