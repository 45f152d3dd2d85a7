"""Measure and write the figures of ``docs/performance.md``, the README and the changelog.

It must not measure anything itself: it runs the other benchmarks as commands.
"""
