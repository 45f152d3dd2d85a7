"""The DNS interface. `listener` has the sockets, and loads the other modules at the first query.

It reads the catalog as a client of the HTTP API would, and does not know how the store is kept.
"""
