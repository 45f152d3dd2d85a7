"""Clusters of local agent processes, such as ``LocalCluster(3)``, and experiments on them.

It must not know the fixture, the benchmarks or the command line.
"""

from simulations.cluster.cluster import LocalCluster
from simulations.cluster.datacenters import LocalDatacenters
from simulations.local.agent import LocalAgent

__all__ = ["LocalAgent", "LocalCluster", "LocalDatacenters"]
