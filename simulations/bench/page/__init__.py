"""Measure and write the figures of ``docs/performance.md`` and of the README.

It must not measure anything itself: it runs the other benchmarks as commands.
"""
