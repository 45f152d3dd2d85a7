"""How a `gossip.Cluster` joins its pool and stays in it. The exchanges themselves are the core's.

seed_membership  joins at the start, and leaves at the close
retry            joins once, until a node answers, or for as long as the cluster runs
seeking          decides when to look up the seeds, and which addresses to dial
sources          asks the source that a seed names for its hosts
local_network    asks and answers over multicast DNS
isolation        tells a pool of one from a member that has not reached its pool
admission        guards the application's `admit` callback
addresses        accepts the forms in which a program names its seeds
workers          the same membership for one of several worker processes on a host, with a port each
former_workers   finds the workers from before a restart whose process has ended

It may import the core, `system/`, `driver/`, `delivery/`, `view/` and `calls/`.
"""
