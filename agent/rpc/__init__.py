"""The agent's Serf RPC interface, compatible with the genuine ``serf`` command.

It does not know the HTTP interface.
"""
