"""The agent's log: its line format, its files and its live stream.

It knows nothing else of the agent, not even its configuration.
"""
