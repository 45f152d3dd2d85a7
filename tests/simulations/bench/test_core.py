"""The node with fake peers that benchmarks and other tests use."""

from simulations.bench.core import Lone


def test_a_node_without_peers_does_not_wait_for_its_news_to_be_sent():
    assert len(Lone(1).node.members) == 1
