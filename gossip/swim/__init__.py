"""The membership state machine: what memberlist does, without I/O.

It does not know Serf, which it reaches only through a delegate.
"""
