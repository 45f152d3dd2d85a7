"""Replays the flight recorder's files; see `gossip.recording`."""
