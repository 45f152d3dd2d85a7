"""The agent as a process: start, signals, data directory, limits and child processes."""
