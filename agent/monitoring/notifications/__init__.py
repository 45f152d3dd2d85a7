"""Tells receivers when an incident opens and when it ends.

`notifier` has an `outbox` for each receiver. An outbox waits for its turn among the agents
(`turns`), and sends (`posting`) the JSON that `bodies` makes. It knows nothing of the HTTP API.
"""
