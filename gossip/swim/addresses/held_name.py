"""Knows whether the pool still lists this node's name at the address of a failed member.

A machine that replaces a dead one under its name can join at once. But the others reserve the name
for the old address for a while; see `claims.py`. Here A is rebuilt and joins B:

    A hears                                  the name is held at
    B's state: A is dead at 10.0.0.1         10.0.0.1
    a ping from C, which B does not list     10.0.0.1
    a ping from B                            10.0.0.1
    two more from B                          nowhere

Members probe the addresses that they list, so steady pings from B show that it has accepted the new
one. A single ping may only check C's news that A is back. C's pings show nothing about B: C may be
another replacement, which never knew the old address.

This is only evidence for reports. The protocol does not act on it.
"""

lazy from collections.abc import Sequence

from gossip.swim.members import Status
from gossip.wire.address import format_address, is_usable
lazy from gossip.swim.local import LocalState
lazy from gossip.wire.address import Address
lazy from gossip.wire.messages import PushPullNode

__all__ = ["HeldName"]

EVIDENCE_TIMEOUT = 600.0
"""Seconds for which a state counts. Each push/pull renews it, even among 100,000 members."""
MAX_WITNESSES = 8192
"""Limit on the members of a state whose pings count."""
PINGS = 3
"""Pings that end it. A listed member gets about one per probe interval, in a pool of any size."""


class HeldName:
    """The address at which the latest state had this node's name as suspect or dead."""

    def __init__(self, local: LocalState) -> None:
        self._local = local
        self._address: Address | None = None
        self._expires_at = 0.0
        self._witnesses: dict[str, None] = {}
        self._pings = 0

    def address(self, at: float) -> Address | None:
        """Return that address while one of the state's members lives. `at` is the driver's time."""
        if at >= self._local.driver_time(self._expires_at):
            return None
        records = map(self._local.table.get, self._witnesses)
        return self._address if any(record and not record.gone for record in records) else None

    def note_state(
        self, news: Sequence[PushPullNode], nodes: Sequence[PushPullNode], now: float
    ) -> None:
        """Look for our name in a peer's state. `news` is the part of `nodes` that can have it."""
        own = self._local.own.info
        held = next((node for node in news if node.name == own.name), None)
        if held is None or held.state not in {Status.SUSPECT, Status.DEAD}:
            return
        if not is_usable(held.addr, held.port) or own.lives_at(held.addr, held.port):
            return
        live = [node.name for node in nodes if node.state == Status.ALIVE]
        self._address = format_address(held.addr, held.port)
        self._expires_at = now + EVIDENCE_TIMEOUT
        self._witnesses = dict.fromkeys(live[:MAX_WITNESSES])
        self._pings = 0

    def note_ping(self, sender: str) -> None:
        """Note that another member has pinged us at our present address."""
        if sender not in self._witnesses:
            return
        self._pings += 1
        if self._pings >= PINGS:
            self._address = None
            self._witnesses = {}
