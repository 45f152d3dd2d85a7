"""The running process: its start, signals, reload and data directory.

It connects the agent to its listeners and watches, and does not know the command line.
"""
