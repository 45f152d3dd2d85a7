"""Runs a plan in virtual time, under the checkers of the protocol's invariants.

Every ``gossip simulate run`` goes through it. A campaign does the same with a random plan per seed.

It must not know real processes or reports.
"""
