"""Serf's queries: a question is gossiped, and each member replies directly. It does no I/O.

outgoing  sends queries and collects their replies
incoming  deduplicates, filters and answers them
views     the built-in query with which members compare their member lists

It may import `gossip/serf/state.py` and the files below it, and `status/`. `outgoing` imports no other
file here, so it passes this node's own queries to `incoming` through a callback.
"""
