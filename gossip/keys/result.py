"""The result of a key operation."""

from dataclasses import dataclass, field

from gossip.serf.keys.claims import CLAIMED

__all__ = ["KeyResult"]


@dataclass(slots=True)
class KeyResult:
    """The combined responses to a key operation.

    Attributes:
        messages: error or informational message, by member.
        num_nodes: members that were alive when they were asked.
        num_responses: members that answered.
        num_errors: members that refused or sent an invalid response.
        keys: for a listing, the number of members with each key (base64).
        primary_keys: for a listing, the number of members that encrypt with each key. Serf before
            0.9 does not report this.
        answered: members that answered.
        missing: alive members that did not answer.
    """

    messages: dict[str, str] = field(default_factory=dict)
    num_nodes: int = 0
    num_responses: int = 0
    num_errors: int = 0
    keys: dict[str, int] = field(default_factory=dict, repr=False)
    primary_keys: dict[str, int] = field(default_factory=dict, repr=False)
    answered: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)

    @property
    def ok(self) -> bool:
        """Whether every member answered, and none refused."""
        return not self.num_errors and not self.missing

    @property
    def is_contested(self) -> bool:
        """Whether a member refused because another change of the keys is running."""
        return any(text.startswith(CLAIMED) for text in self.messages.values())

    @property
    def summary(self) -> str:
        """The failure in Serf's wording; empty if `ok`."""
        if self.num_errors:
            return f"{self.num_errors}/{self.num_nodes} nodes reported failure"
        if self.missing:
            return f"{self.num_responses}/{self.num_nodes} nodes reported success"
        return ""

    @property
    def problem(self) -> str:
        """The failure in one line, with the members' messages; empty if `ok`."""
        parts = []
        if self.num_errors:
            parts.append(self.summary)
            parts += [f"{node}: {text}" for node, text in sorted(self.messages.items())]
        if self.missing:
            parts.append(f"no answer from {', '.join(sorted(self.missing))}")
        return "; ".join(parts)
