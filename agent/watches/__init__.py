"""Watches: run a handler whenever the result of a query changes.

It gets a function that asks the agent, and knows neither the agent nor its listeners.

`agent.model.watches` parses definitions and `agent.watches.progress` detects changes. Both are
shared with ``gossip watch``. `agent.watches.watcher` runs the agent's own watches. Those for
user events read the event log through `gossip.handlers.event_reader`. Every run passes
through `agent.watches.plan_runner`. `agent.watches.consumers` has the handlers that run in HTTP
clients.
"""
