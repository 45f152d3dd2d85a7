"""Seeds that stand for a changing list of addresses: a command, SRV records and multicast DNS.

`gossip.api.joining.sources` uses them.
"""
