"""Watches: run a handler whenever the result of a query changes.

`agent.model.watches` parses definitions and `agent.watches.progress` detects changes. Both are
shared with ``gossip watch``. `agent.watches.watcher` runs the agent's own watches.
"""
