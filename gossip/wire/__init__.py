"""Bytes to messages and back: no state, no clock.

It does not know members, or what a message causes.
"""
