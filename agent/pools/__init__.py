"""The LAN and WAN gossip pools, and the events, keys and coordinates that they carry."""
