"""Seeds that stand for a changing list of addresses: a command, SRV records and multicast DNS.

`gossip.joining.sources` uses them. This folder may import `errors.py`, `wire/` and the rest of `system/`.
"""
