"""The LAN and WAN gossip pools, with their history, seeds, servers and coordinates.

It knows neither forwarding nor the agent that holds the pools.
"""
