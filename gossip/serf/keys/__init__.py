"""One member's side of changing the gossip keys. It does no I/O.

    queries  answers the queries that list or change the keyring
    claims   lets one change of the keys run at a time
    repeats  repeats a recent install to a member that joins
    returns  catches up with the changes that this member has missed
    changes  saves and applies each change, and remembers the removed keys

Only a command adds a key to another member or changes its primary key. By returning, a member can
only lose keys, or switch to the key in its own configuration. Keyrings are never merged, because an
old disk could then bring a removed key back to the whole pool.

`gossip.keys` sends the commands. This package may import `queries/`, `gossip/serf/state.py` and the
files below it.
"""
