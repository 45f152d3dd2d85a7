"""The LAN and WAN gossip pools, with their seeds, servers, coordinates and member changes.

It knows neither user events, nor forwarding, nor the agent that holds the pools.
"""
