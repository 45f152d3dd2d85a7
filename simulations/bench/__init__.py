"""Benchmarks, including comparisons with Serf and Consul on the same machine.

They are not in the wheel, so run them in the root of a checkout. They may use the fleets of `tests`.
They must not know `simulations.commands`: each benchmark is its own command.
"""
