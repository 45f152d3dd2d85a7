"""Collects doubts, such as what ``-healthy`` could not see, so that "Done" never lacks them."""

lazy from collections.abc import Callable

from agent.commands.rollout.turn import answers
from agent.commands.support.receipts import listed
lazy from agent.deploy.verdict import ObservedState

__all__ = ["Doubts"]

MAX_REPEATED = 3
"""Warnings on the line of the result."""
HAS_LEFT = "-healthy could not ask again, because the member has left"


class Doubts:
    """Collects a rollout's warnings, chiefly about what ``-healthy`` could not verify.

    A doubt is a reason to trust a success less: for example, a member passed the health gate
    without a check, or on an old result. It does not fail the rollout. Each new doubt is printed at
    once through `note`. Those that still hold at the end are in the JSON result, and `qualify`
    appends the first `MAX_REPEATED` to the "Done" line, so that they are not lost in earlier
    output.
    """

    def __init__(self, note: Callable[[str], None]) -> None:
        self._note = note
        self._general: list[str] = []
        self._by_member: dict[str, list[str]] = {}
        self._old_results: set[str] = set()

    def add_general(self, doubt: str) -> None:
        """Warn of a doubt about all members."""
        self._general.append(doubt)
        self._note(f"Warning: {doubt}.")

    def see(self, name: str, observed: ObservedState) -> None:
        """Record what ``-healthy`` could not verify at a member that has passed the health gate.

        A member has up to two doubts. The first is a gap in the observation: a check gave no new
        result, the member has left, or the agent reported a `blind_spot`. It is printed if it
        differs from the last observation's. The second is that the member may have passed on an old
        result, which is printed once per member.

        These replace the member's earlier doubts, because a later observation may find a check or a
        result that was missing.
        """
        blind_spot = observed.blind_spot if answers(observed) else HAS_LEFT
        if observed.stale:
            blind_spot = f"{observed.stale} gave no new result when -healthy asked again"
        if blind_spot and blind_spot not in self._by_member.get(name, ()):
            self._note(f"Warning: {blind_spot}: {name}")
        doubts = [blind_spot] if blind_spot else []
        if cause := observed.doubt:
            doubts.append(f"-healthy may have passed on an old result, because {cause}")
            if name not in self._old_results:
                self._old_results.add(name)
                self._note(
                    f"Warning: {name} may have passed -healthy on an old result, because {cause}."
                )
        self._by_member[name] = doubts

    def warnings(self) -> list[str]:
        """Return one text for each doubt, with its members."""
        members: dict[str, list[str]] = {}
        for name, doubts in self._by_member.items():
            for doubt in doubts:
                members.setdefault(doubt, []).append(name)
        return self._general + [f"{doubt}: {listed(names)}" for doubt, names in members.items()]

    def qualify(self, summary: str) -> str:
        """Return the line of the result, followed by the warnings."""
        warnings = self.warnings()
        parts = [summary, *(f"Warning: {text}." for text in warnings[:MAX_REPEATED])]
        if len(warnings) > MAX_REPEATED:
            parts.append("More warnings are above.")
        return " ".join(parts)
