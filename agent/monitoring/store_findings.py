"""Words the problems of a datacenter's store: lost, full, or one of two.

Each function returns the headline, the reason and the next step of a finding.
"""

lazy from collections.abc import Sequence

from agent.pools.phrases import some_names

__all__ = [
    "full_etcd_texts",
    "lost_store_texts",
    "stepped_down_texts",
    "two_leaders_texts",
    "uncopied_catalog_texts",
]

_FULL = "database space exceeded; run "
"""In the error of a full etcd, before the commands; see `agent.store.etcd.advice.full`."""


def lost_store_texts(datacenter: str) -> tuple[str, str, str]:
    """Word an etcd that has started without its data, or with outdated data."""
    return (
        f"The etcd of {datacenter} has lost its store: catalog and keys are down",
        (
            "etcd has started without its data or with outdated data, as when its disk is not mounted. "
            "Running servers keep their copies for stale reads. Gossip and events still work."
        ),
        (
            "Leave the servers running. Stop etcd, and start it with its data. If that is gone for "
            "good, a server's log has the commands that restore a backup or begin an empty store."
        ),
    )


def full_etcd_texts(datacenter: str, problem: str) -> tuple[str, str, str] | None:
    """Word the leader's `problem` with writing, or return None unless etcd is full."""
    _, is_full, commands = problem.partition(_FULL)
    if not is_full:
        return None
    return (
        f"The etcd of {datacenter} is full",
        "It has reached its quota. Writes fail, and the catalog may call dead nodes healthy.",
        f"Run {commands}. If it fills up again, raise etcd's --quota-backend-bytes.",
    )


def two_leaders_texts(datacenter: str, names: Sequence[str]) -> tuple[str, str, str]:
    """Word servers that lead at the same time. `names` are those that the reader may see."""
    named = f": {some_names(list(names))}" if len(names) > 1 else ""
    return (
        f"{datacenter} has more than one leader{named}",
        "Each has a store of its own, so answers differ and a lock can be granted twice.",
        (
            "Back up each store with `gossip store copy`, then stop the servers of the wrong one. "
            "All servers need the same etcd cluster: compare their -store and `etcdctl member list`."
        ),
    )


def stepped_down_texts(node: str, leader: str, *, uses_etcd: bool = False) -> tuple[str, str, str]:
    """Word a server in bootstrap mode that follows `leader`, which is empty if it is hidden."""
    leader = leader or "another server"
    step = (
        f"If {leader} has the right data, restart {node} without -bootstrap. Otherwise back up that "
        "store too, stop its servers, and force-leave them."
    )
    if uses_etcd:
        step = (
            f"Restart {node} without -bootstrap, and with the -store of {leader}. If the file was "
            "never copied to etcd, `gossip top` here then has the steps that keep the keys of both."
        )
    return (
        f"{node} has stepped down: {leader} leads with another catalog",
        (
            f"Keys, tokens and services that were written only to {node} are not served. They remain "
            "in its catalog.db."
        ),
        f"Back that file up with `gossip store copy`. {step}",
    )


def uncopied_catalog_texts(node: str, datacenter: str) -> tuple[str, str, str]:
    """Word a server on etcd whose catalog file was left out of the migration."""
    copy = f"gossip store copy -datacenter={datacenter}"
    return (
        f"The catalog.db of {node} was never copied to etcd",
        "The store in etcd was begun empty, so the keys and tokens in that file are not served.",
        (
            "To serve them: 1. Stop the programs that write keys, since later writes would be lost. "
            "Then save the newer keys with `gossip kv export >newer.json`. 2. Stop all "
            f"servers. 3. Back up etcd's store with `{copy} ETCD_URL etcd-backup.db`. 4. Run "
            f"`etcdctl del --prefix gossip/{datacenter}/`, then `{copy} DATA_DIR ETCD_URL` on "
            f"{node}, and move its files catalog.* to another folder. 5. Start the servers, and run "
            "`gossip kv import @newer.json`. A key that is in both stores gets its value from etcd, "
            "even if that is the older one. A key that was deleted in only one of them returns. "
            f"With ACLs, only the former tokens of {node} work then, so create newer ones again. "
            "If you do not need the file, move it out of the data directory."
        ),
    )
