"""Searches for false and lost alarms: injects faults in virtual time, and judges the notifications.

`plan` draws the faults of a seed, `faults` applies them to a `fleet`, and `rules` judges the `record`.
With `applications` that fail around the faults, `application_rules` judges those by their `truth`.
`promise` says which rules a random search only counts, and `mix` what the nightly one draws.
The rules must not know the agent: they see only what was done and what the receiver got.
"""
