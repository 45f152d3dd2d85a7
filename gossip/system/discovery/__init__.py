"""Seeds that stand for a changing list of addresses: a command, SRV records and multicast DNS.

`gossip.api.sources` uses them.
"""
