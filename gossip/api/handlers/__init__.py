"""Runs handlers for the user events of the log, and keeps their progress and outcomes.

An agent's watches and event handlers share this with `Cluster.on_event`, which is carried out by
`gossip.api.handlers.functions`. It knows no programs, webhooks or configuration.
"""
