# ruff: noqa: D102 - `Checker` defines and documents the hooks
"""The checker for members that move to another address (S23)."""

from gossip.swim.members import Status
from simulations.world.watch import Checker
lazy from simulations.world.watch import Transition

__all__ = ["LiveHolderStays"]


class LiveHolderStays(Checker):
    """S23: a name moves to another address only after its holder was declared dead or has left."""

    invariant = "S23"

    def changed(self, change: Transition) -> None:
        before, after, observer = change.before, change.after, change.observer.name
        if before is None or after is None or observer == change.subject:
            return
        if before.info.address != after.info.address and before.status <= Status.SUSPECT:
            self.violated(
                f"{observer} moves {change.subject} while it is {before.status.name.lower()}",
                observer,
                change.subject,
            )
