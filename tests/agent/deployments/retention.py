"""The model of retained events: which ones a calm pool must list (E11, E12). Pure."""

from dataclasses import dataclass
lazy from collections.abc import Iterator, Mapping

lazy from tests.agent.deployments.history import Deployment

__all__ = ["Change", "Retention"]


@dataclass(slots=True)
class Change:
    """A request to retain or forget. For each selector, the one with the highest `order` wins.

    Attributes:
        holder: the agent that took it and may have the only copy, until the next calm.
        is_certain: it was confirmed, and cannot have been lost. Otherwise it may count or not.
    """

    deployment: "Deployment"
    holder: str
    forgets: bool = False
    is_certain: bool = False

    @property
    def order(self) -> tuple[tuple[int, str], bool]:
        """Forgetting beats the event itself, but no newer one."""
        return self.deployment.rank, self.forgets


class Retention:
    """All changes of one story.

    Attributes:
        retained: the retained events at the last calm.
        obsolete_at: the calm by which an event was forgotten or replaced.
    """

    def __init__(self) -> None:
        self.changes: list[Change] = []
        self.retained: list[Deployment] = []
        self.obsolete_at: dict[Deployment, float] = {}

    def may_be_rollback(self, event: Deployment) -> bool:
        """Whether an event's version and another one may have been retained under its selector."""
        others = (one.deployment for one in self.changes if one.deployment is not event)
        versions = {one.flags.version for one in others if one.flags.to == event.flags.to}
        return event.flags.version in versions and len(versions) > 1

    def allow_loss(self, holder: str) -> None:
        """Allow the pool to lack the changes that an agent took since the last calm."""
        for change in self.changes:
            if change.holder == holder:
                change.is_certain = False

    def settle(self, listed: Mapping[str, list[str]], now: float) -> Iterator[str]:
        """Yield the violations in the IDs that each agent of a calm pool lists."""
        selectors = dict.fromkeys(one.deployment.flags.to for one in self.changes)
        winners = [self._winner(one, next(iter(listed.values()))) for one in selectors]
        self.retained = [one.deployment for one in winners if one and not one.forgets]
        for change in self.changes:
            change.holder = ""
            change.is_certain |= any(change is winner for winner in winners)
            if change.is_certain and change.deployment not in self.retained:
                self.obsolete_at.setdefault(change.deployment, now)
        wanted = sorted(one.id for one in self.retained)
        forgotten = {one.deployment.id for one in self.changes if one.forgets}
        for name, found in listed.items():
            if sorted(found) != wanted:
                rule = "E12" if forgotten.intersection(found) else "E11"
                names = ", ".join(map(str, self.retained)) or "nothing"
                yield f"{rule} {name} lists {[one[:4] for one in found]} instead of {names}"

    def _winner(self, selector: str, listed: list[str]) -> Change | None:
        """Return the highest certain change, unless only a higher one explains the list."""
        changes = [one for one in self.changes if one.deployment.flags.to == selector]
        changes.sort(key=lambda one: one.order)
        certain = next((one for one in reversed(changes) if one.is_certain), None)
        higher = [one for one in changes if certain is None or one.order > certain.order]
        found = {one.deployment for one in changes if one.deployment.id in listed}
        for change in (certain, *higher):
            if found == ({change.deployment} if change and not change.forgets else set()):
                return change
        return certain
