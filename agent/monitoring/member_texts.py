"""Keeps the text of each member, so that a list renders only the members that have changed."""

lazy from collections.abc import Callable

lazy from gossip.aio import Cluster
lazy from gossip.events import Member

__all__ = ["MemberTexts"]


class MemberTexts:
    """The members of one pool in one format. `text` may be called on any thread."""

    def __init__(self, render: Callable[[Member], str]) -> None:
        self._render = render
        self._texts: dict[str, tuple[Member, str]] = {}

    def text(self, member: Member) -> str:
        """Return the text of a member. Every change of a member makes a new `Member`."""
        known = self._texts.get(member.name)
        if known is None or known[0] is not member:
            known = self._texts[member.name] = member, self._render(member)
        return known[1]

    def prune(self, cluster: Cluster, size: int) -> None:
        """Drop the texts of forgotten members if there are more texts than the pool's `size`."""
        if len(self._texts) > size:
            for name in list(self._texts):
                if cluster.member(name) is None:
                    del self._texts[name]
