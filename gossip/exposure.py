"""Keeps a member without a gossip key off the networks that nobody has chosen for it.

There is no default of loopback. A founder cannot know that other machines are waiting for it, and
on loopback it would look like a healthy cluster of one.
"""

from gossip.errors import ConfigError

__all__ = ["DANGER", "EVERYWHERE", "default_bind"]

EVERYWHERE = "0.0.0.0"  # noqa: S104 - only with a key, or on a simulated network
DANGER = "without a gossip key, anybody who reaches this machine could join and run its handlers"
_CHOOSE = (
    f"{DANGER}. Give Config the cluster's key as keys=; `gossip keygen` makes one for a new cluster."
    ' For members on this machine only, give bind="127.0.0.1". If you trust everybody who can reach'
    ' it, give bind="0.0.0.0". That also keeps a cluster without a key running until you have'
    " encrypted it"
)


def default_bind(*, has_key: bool, closed_bind: str) -> str:
    """Return the address of a member that names none, given `Machine.closed_bind`.

    Raises:
        ConfigError: the user has to choose.
    """
    if has_key:
        return EVERYWHERE
    if closed_bind:
        return closed_bind
    raise ConfigError(_CHOOSE)
