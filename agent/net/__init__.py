"""Sockets that the agent listens on, and its connections to other programs.

It knows nothing else of the agent.
"""
