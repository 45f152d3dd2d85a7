"""Decides who counts as a member, and so who owes a receipt or must confirm a new key.

    roster             the decision, with its table
    roll_call          asks other members which unlisted suspects still count
    awaited_elsewhere  asks other members whom they await after their restart
    look_up            asks other members for their record of a name
    pool               what all of these need from a `gossip.Cluster`

The agent takes a roll call for each request. `Cluster.deliver` and `Cluster.keys` use `roster` alone,
and send no question. The core collects the receipts (`gossip/serf/event_log/`).

It may import the core, `system/`, `driver/` and every part of `Cluster` but `keys/`. It knows neither
`Cluster` itself nor the agent.
"""
