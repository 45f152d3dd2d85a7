"""The parts of `gossip.Cluster`: views, subscriptions, queries, keys and joins.

They do not know the class that combines them. Import their public names from `gossip`.
"""
