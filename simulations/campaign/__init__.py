"""The checkers of our protocol's invariants, and campaigns that run random plans under them.

It must not know real processes or reports.
"""
