"""Real Serf, Consul, etcd and earlier releases of ours, for plans, tests and benchmarks.

It must not know the clusters that they take part in.
"""

from simulations.peers.consul import ConsulAgent
from simulations.peers.find import PeerMissingError, find_peer
from simulations.peers.rpc import RpcError, SerfRpc
from simulations.peers.serf import SerfAgent

__all__ = ["ConsulAgent", "PeerMissingError", "RpcError", "SerfAgent", "SerfRpc", "find_peer"]
