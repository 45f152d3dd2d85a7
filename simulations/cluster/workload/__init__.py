"""A plan's ``[workload]``: clients add unique values to a set, and their history is checked.

agreement  when the final reads may stop
client     the commands of one node
runner     all clients through a run, and the files that they leave

The history and its checks are part of the record: see `simulations.cluster.results.set_checks`.
"""
