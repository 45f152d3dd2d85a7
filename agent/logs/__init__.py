"""The agent's log: its line format, its files and its live stream."""
