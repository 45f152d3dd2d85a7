"""What the library needs from the system: tasks, threads, files, sockets and name lookups.

It does not know the protocol's state, the driver or `gossip.Cluster`.
"""
