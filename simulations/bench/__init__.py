"""Benchmarks, including comparisons with Serf and Consul on the same machine."""
