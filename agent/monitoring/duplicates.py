"""Words the problems that leave the member list green: a node ID or a name is used twice.

The name is that of a failed member that this agent replaces, or that of the datacenter.
"""

lazy from collections.abc import Callable

from agent.monitoring.outages import MAX_NAMED, Finding
from agent.pools.phrases import shorten, some_names
from agent.pools.seeds import REFUSAL_SHOWN
from gossip.events import MemberStatus
from gossip.wire.address import join_host_port
lazy from agent.monitoring.datacenters import Federation
lazy from agent.pools.pool import Pool

__all__ = ["copied_ids", "held_name", "second_site"]

MAX_NAME = 128
"""Characters of the name of a machine that is no member."""
NEW_ID = (
    "On the machine whose disk is the copy, stop the agent, delete node-id from its data"
    " directory (or change -node-id), and start it."
)


def copied_ids(pool: Pool, shows: Callable[[str], bool] | None) -> Finding | None:
    """Return the finding about the machines that are kept out for their node IDs."""
    refusal = pool.cluster.last_refusal()
    if refusal and refusal.dialed and pool.cluster.count(MemberStatus.ALIVE) <= 1:
        return None  # this agent is the one outside, and `with_cause` says why
    found = [
        one._replace(name=shorten(one.name, MAX_NAME))
        for one in pool.copies.outsiders(pool.seeds.settings.retry_interval + REFUSAL_SHOWN)
        if shows is None or (shows(one.name) and shows(one.holder))
    ]
    if not found:
        return _twins(pool, shows)
    stories = [
        f"{one.name} at {join_host_port(*one.address)} has the node ID of {one.holder}."
        for one in found[:MAX_NAMED]
    ]
    reason = " ".join([*stories, "The pool refuses a second machine with one ID."])
    if len(found) == 1:
        headline = (
            f"{found[0].name} is kept out of the pool: it has the node ID of {found[0].holder}"
        )
        return Finding("refused", headline, reason, NEW_ID)
    headline = f"{len(found)} machines are kept out of the pool for copied node IDs"
    names = some_names([one.name for one in found], MAX_NAMED)
    return Finding("refused", headline, reason, NEW_ID, names)


def _twins(pool: Pool, shows: Callable[[str], bool] | None) -> Finding | None:
    for group in pool.copies.twins():
        if shows is None or all(map(shows, group)):
            names = some_names(group, MAX_NAMED)
            reason = "This agent lists all of them as alive, but they refuse each other."
            return Finding("refused", f"{names} have the same node ID", reason, NEW_ID, names)
    return None


def held_name(pool: Pool, shows: Callable[[str], bool] | None) -> Finding | None:
    """Return the finding about an agent whose name the others still reserve for its predecessor."""
    address = pool.cluster.internals.name_held_at()
    if address is None:
        return None
    name = pool.cluster.config.name
    old = join_host_port(*address) if shows is None or shows(name) else "another address"
    return Finding(
        "refused",
        f"Other members still list {name} at {old}, where it has failed",
        f"This agent has that name at {join_host_port(*pool.cluster.local_address)}. They reserve"
        " a failed member's name for a while, and do not list this agent as alive until then.",
        f"Wait: that usually ends within a minute or two. If not, run `gossip explain {name}` on"
        " another member.",
    )


def second_site(federation: Federation, datacenter: str) -> Finding | None:
    """Return the finding about the WAN servers of our datacenter that our LAN pool lacks."""
    if not federation.namesakes:
        return None
    names = some_names(list(federation.namesakes), MAX_NAMED)
    return Finding(
        "namesake",
        f"A server outside this LAN pool also calls its datacenter {datacenter}",
        f"Alive in the WAN pool, but not listed in this LAN pool: {names}. Events and"
        f" requests from other datacenters for {datacenter} may go to either side.",
        "If that is a second site, give it another -datacenter. Otherwise, join it to this LAN pool.",
        names,
    )
