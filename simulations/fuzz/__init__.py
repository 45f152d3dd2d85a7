"""Feeds malformed bytes to every parser of network and disk input."""
