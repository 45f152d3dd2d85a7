"""Encodes and decodes the messages of the protocol. It has no state and no clock.

It does not know members, or what a message causes. It may import only the errors and other loose
files of the lowest layer.
"""
