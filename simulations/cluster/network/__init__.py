"""The network of an experiment on processes: namespaces, packet filters and a relay for delays.

It must not know the rest of `simulations.cluster`.
"""
