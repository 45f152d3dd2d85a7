"""Local clusters, such as ``LocalCluster(3)``, and plans run on processes or in virtual time.

It must not know the fixture, the benchmarks or the command line.

`simulations/cluster/network/` has the namespaces and packet faults of an experiment, and
`simulations/cluster/results/` its record, checks and reports. `simulations/cluster/workload/` has
the clients of a workload. `simulations/cluster/pacing.py` explains how hundreds of agents start.
"""

from simulations.cluster.cluster import LocalCluster
from simulations.cluster.datacenters import LocalDatacenters
from simulations.local.agent import LocalAgent

__all__ = ["LocalAgent", "LocalCluster", "LocalDatacenters"]
