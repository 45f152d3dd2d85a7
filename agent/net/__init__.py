"""Sockets that the agent listens on, and its connections to other programs."""
