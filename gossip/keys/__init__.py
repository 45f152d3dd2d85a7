"""Changes the gossip keys of a whole pool: `Cluster.keys`.

    manager   lists, installs, uses and removes a key at all members, through Serf's key queries
    requests  sends one such query
    rotation  takes those steps in an order that locks out no member
    result    what the members have answered

`gossip/serf/keys/` answers those queries, `gossip/wire/keyring.py` encrypts, and
`gossip/driver/keyring_file.py` stores the keys.

It may import every part of the library but `aio.py`, `sync.py` and `simulate.py`.
"""
