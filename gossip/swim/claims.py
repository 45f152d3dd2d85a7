"""A claim to a member's name, as plain data. `gossip.swim.addresses.claims` has the rules."""

from dataclasses import dataclass

lazy from gossip.wire.address import Address

__all__ = ["Claim"]


@dataclass(slots=True, frozen=True)
class Claim:
    """A process that wants a member's name. `expires_at` is local time."""

    address: "Address"
    same_id: bool
    expires_at: float
