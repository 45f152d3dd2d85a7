"""Benchmarks, including comparisons with Serf and Consul on the same machine.

They must not know `simulations.commands`: each benchmark is its own command.
"""
