"""Metrics under Consul's names and ours. `reporter` is loaded by the first scrape.

It only reads, and does not know HTTP.
"""
