"""Measure and write the figures of ``docs/reference/performance.md`` and the README.

It must not measure anything itself: it runs the other benchmarks as commands.
"""
