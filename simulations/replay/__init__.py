"""Replays the flight recorder's files, which `gossip.recording` writes.

It must not know the simulator: every input comes from the record.
"""
