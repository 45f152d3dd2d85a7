"""Feeds malformed bytes to every parser of network and disk input.

It must not know the simulator or local processes.
"""
