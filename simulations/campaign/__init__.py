"""Fault plans, the checkers of invariants, and campaigns that run both over many seeds.

It must not know real processes or reports.
"""
