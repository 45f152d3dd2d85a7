"""Dependable user events: numbers per sender, the log of delivered events, and pulls of missing ones.

It knows neither files nor readers, only the bytes that a driver stores (`stored`) and the entries
that it shows (`entries`). Gossip and Serf's ring, the fast path, are in `gossip.serf.user_events`.
"""
