"""Compares a starting member with the one that wrote its files. It does no I/O.

People copy disks, rename containers and move machines. Only settings count as evidence of that, so
the result depends neither on time nor on the members that this one meets. Several rows can apply.

    renamed      another name                          its former names are no peers
    copied       another name, together with           a new member, without the original's past
                 another node ID or a new key
    moved        another datacenter or label,          nothing of the old pool may reach the new one,
                 or no key in common                   and its handlers are told of a loss
    redirected   no key, and only new seeds            it may have moved; see `is_redirected`

A stored keyring overrides the configured key, which is outdated after every rotation. The exception
is a *new key*, one that the files have never known, on a member that has moved, or has a new name
or node ID too. With the stored keyring, a staging clone would join production. Any other member
switches to its configured key only once a peer proves a rotation; see `gossip.serf.keys.returns`.

Without a readable record, the files are taken as they are. The two changes that make a copy may come
in two starts, unless the pool admitted the new node ID under the old name. A keyring file that was
replaced by hand is a move only if all seeds are new too. A member that had no seeds counts its own
address as the old one.

A copy runs the retained event like any new member, and is notified of no loss. Until its first
restart, it skips the events that its original had seen.

A library member keeps the record beside its ``event_log``, or else beside its ``snapshot``. Only the
addresses of its first join are compared.
"""

from itertools import takewhile
from typing import NamedTuple

__all__ = [
    "MAX_HOMES",
    "Change",
    "Home",
    "Owner",
    "compare",
    "has_candidate",
    "has_new_seeds",
    "is_redirected",
    "remembered",
    "successor",
]

MAX_REMEMBERED = 256
"""Limit on the stored keys, on the seeds and on the former names. The oldest are dropped."""
MAX_HOMES = 4
"""The same for `Owner.homes`."""


class Home(NamedTuple):
    """Where a member ran under one name and node ID."""

    name: str
    node_id: str
    host: str
    port: int


class Owner(NamedTuple):
    """A member and its pool. Keys and seeds are fingerprints, since a seed may hold a secret too.

    Attributes:
        node_id: empty in the library, where only a new key tells a copy from a renamed member.
        datacenter: empty in the library, and in the WAN pool, which spans datacenters.
        keys: in a record, all keys held in this pool. At a start, those of the stored keyring.
        configured: the keys of the configuration.
        verifies: with a key, it rejects plain text.
        seeds: the addresses and sources through which it has sought this pool.
        in_quarantine: its old datacenter may still take it for a member.
        servers: the pool's servers when this agent last left. The snapshot forgets them then.
        has_changed_id: it has had another node ID under this name, and no pool has admitted it since.
        late_tags: the keys of the tags that clients of an agent's RPC have ever changed.
        homes: of an agent's name and its former names. A clone finds its original there.
        retired: the keys that were removed from the running member, and not installed again.
        removals: each key that this member or a peer has removed, once for each removal. Releases
            before 0.10.0 drop this field.
    """

    name: str
    node_id: str = ""
    datacenter: str = ""
    label: str = ""
    keys: tuple[str, ...] = ()
    configured: tuple[str, ...] = ()
    verifies: bool = True
    seeds: tuple[str, ...] = ()
    former_names: tuple[str, ...] = ()
    in_quarantine: bool = False
    servers: tuple[str, ...] = ()
    homes: tuple[Home, ...] = ()
    has_changed_id: bool = False
    late_tags: tuple[str, ...] = ()
    retired: tuple[str, ...] = ()
    removals: tuple[str, ...] = ()

    @property
    def insists_on_keys(self) -> bool:
        """Whether it had a key, and rejected plain text. The next start must not run without one."""
        return bool(self.keys) and self.verifies


class Change(NamedTuple):
    """How a start differs from the record.

    Attributes:
        move: why this is another pool. Empty if it is the same.
        replaces_keyring: the configured keys count, instead of the stored ones.
    """

    is_renamed: bool = False
    is_copied: bool = False
    move: str = ""
    replaces_keyring: bool = False


def compare(record: Owner, start: Owner) -> Change:
    """Tell what has happened to the files since their record was written."""
    known = {*record.keys, *record.configured, *start.keys}
    has_new_key = bool(start.keys and start.configured) and known.isdisjoint(start.configured)
    has_new_name = start.name != record.name
    has_new_id = _has_new_id(record, start)
    # A new ID alone is no copy, because some start scripts generate it. But a copy may get its name
    # and its ID in two starts, as when the pool refuses it and somebody then deletes the ID.
    has_other_name = has_new_name or bool(record.former_names)
    has_other_id = has_new_id or record.has_changed_id
    # The clone of a whole disk still has the original's node ID.
    is_copied = (has_other_name and has_other_id) or (has_new_name and has_new_key)

    move = ""
    if start.datacenter != record.datacenter:
        move = f'its datacenter has changed from "{record.datacenter}" to "{start.datacenter}"'
    elif start.label != record.label:
        move = "its label has changed"
    elif (has_new_key and (has_new_name or has_new_id)) or not _shares_a_key(record, start):
        move = "its gossip key has changed"
    return Change(
        is_renamed=has_new_name and not is_copied,
        is_copied=is_copied,
        move=move,
        replaces_keyring=has_new_key and bool(move),
    )


def _has_new_id(record: Owner, start: Owner) -> bool:
    return bool(record.node_id and start.node_id) and start.node_id != record.node_id


def _shares_a_key(record: Owner, start: Owner) -> bool:
    if start.keys and not has_new_seeds(record, start.seeds):
        # An earlier release rotates keys without updating the record. An unknown keyring is
        # therefore taken for another pool's only if the seeds are new as well.
        return True
    keys = start.keys or start.configured
    if keys and record.keys:
        return not set(keys).isdisjoint(record.keys)
    # A running pool turns encryption on or off through a step in which it accepts plain text.
    return not (keys and start.verifies) and not (record.keys and record.verifies)


def has_candidate(record: Owner | None, start: Owner) -> bool:
    """Whether a member with a stored keyring may switch to its first configured key.

    After a rotation, the configuration often keeps the retired key. That is no candidate, or its
    holders could make the member return to it. So a key outside the keyring counts only if it was
    configured anew. Without a record, nothing tells an old key from a new one, so the configuration
    must list the stored primary key after it.
    """
    if not (start.keys and start.configured) or start.configured[0] == start.keys[0]:
        return False
    if record is None:
        return start.keys[0] in start.configured
    return start.configured[0] in start.keys or start.configured[0] not in record.configured


def has_new_seeds(record: Owner, seeds: tuple[str, ...]) -> bool:
    """Whether there are seeds, and the record has none of them."""
    return bool(seeds) and set(seeds).isdisjoint(record.seeds)


def is_redirected(record: Owner, seeds: tuple[str, ...], own: tuple[str, ...]) -> bool:
    """Whether a member that had no key starts with none of its earlier seeds.

    This is weak evidence of a move, since seeds are also replaced within a pool. It is not part of
    `compare`, because a program names its seeds only after the start, when it joins.

    A pool's first member had no seeds. Seeds that include its `own` address lead to its own pool.
    """
    if not record.seeds:
        record = record._replace(seeds=own)
    return not record.keys and has_new_seeds(record, seeds)


def successor(record: Owner, start: Owner, change: Change) -> Owner:
    """Return the record that replaces the old one once the change has been dealt with."""
    keys = start.configured if change.replaces_keyring else start.keys or start.configured
    in_quarantine = record.in_quarantine or record.datacenter != start.datacenter
    owner = start._replace(
        keys=keys,
        in_quarantine=in_quarantine,
        late_tags=record.late_tags,
        retired=record.retired,
        removals=record.removals,
    )
    if change.move:
        if not set(keys).isdisjoint(record.keys):
            # The keyring moves along. A record may show its rotations only in the order of `keys`.
            earlier = tuple(takewhile(lambda key: key not in keys, record.keys))
            owner = owner._replace(retired=remembered(record.retired, earlier))
        return owner
    if keys:
        owner = owner._replace(keys=remembered(record.keys, keys))
    if set(start.configured).isdisjoint(keys):
        # An ignored key stays new, because a clone may get its key first and its name later.
        owner = owner._replace(configured=record.configured)
    if not change.is_copied:  # the original is a real peer of its copy
        names = remembered(record.former_names, (record.name,))
        owner = owner._replace(
            former_names=tuple(one for one in names if one != start.name),
            has_changed_id=record.has_changed_id or _has_new_id(record, start),
        )
    return owner._replace(seeds=record.seeds, servers=record.servers, homes=record.homes)


def remembered(stored: tuple[str, ...], current: tuple[str, ...]) -> tuple[str, ...]:
    """Append the items that are not stored yet."""
    return tuple(dict.fromkeys((*stored, *current)))[-MAX_REMEMBERED:]
