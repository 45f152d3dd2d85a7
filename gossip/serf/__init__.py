"""What Serf adds to the membership: tags, Lamport clocks, intents, user events, queries.

It does no I/O, and does not know what drives it.

`gossip/serf/failures.py` lists the failures that a process did not witness. It keeps them in
`gossip/serf/failure_table.py`, stores them through `gossip/serf/stored_failures.py`, and fetches
them from other members with the messages of `gossip/wire/failures.py`. `gossip/serf/awaited.py`
adds the members that do not return after the whole pool has stopped.
"""
