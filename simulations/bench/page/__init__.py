"""Measure and write the figures of ``docs/reference/performance.md`` and the README.

It must not measure anything itself: it runs the other benchmarks as commands.

These details of the method are not on the page:

* Events are observed through Serf's RPC at our agents, through a subscription at the library, and
  through the log at Serf. In the row with the restart, and when 24 of 30 lose power, our agents'
  log at the level ``debug`` shows them. Consul's agents log at that level in the first table.
* The three servers are forked from one process.
* Clusters that mostly wait run at the same time, each in its own network. That applies to idle
  cost, CPU per event, killed processes and outages.
* In a rollout, an event counts as delivered when the agent has sent it to any member of the crowd.
"""
