"""The names that moved to `Cluster.internals` keep working on the cluster."""

from unittest.mock import patch

import pytest

from gossip import Cluster, Config

pytestmark = [pytest.mark.gossip_cluster(nodes=1, seed=1), pytest.mark.filterwarnings("error")]

PROPERTIES = ["has_joined", "has_former_pool", "event_time", "event_log_errors"]
ASSIGNABLE = [
    "reports", "keeper", "departure", "departures", "left_for", "last_seen", "last_seen_with",
    "was_removed", "incarnation_of", "age_of",
]  # fmt: skip


@pytest.mark.slow
async def test_released_names_can_be_read_and_called(gossip_cluster):
    cluster = gossip_cluster["node1"]
    for name in PROPERTIES + ASSIGNABLE:
        assert getattr(cluster, name) == getattr(cluster.internals, name)
    assert Cluster.incarnation_of(cluster, cluster.config.name) == cluster.incarnation


async def test_an_assignment_reaches_the_internals_and_can_be_undone(gossip_cluster):
    cluster = gossip_cluster["node1"]
    for name in ASSIGNABLE:
        before = getattr(cluster, name)
        with patch.object(cluster, name) as replacement:
            assert getattr(cluster, name) is getattr(cluster.internals, name) is replacement
        assert getattr(cluster, name) == before


def test_a_subclass_keeps_its_own_attribute_from_before_the_constructor():
    class Tracking(Cluster):
        def __init__(self, config):
            self.last_seen = {}
            super().__init__(config)

    cluster = Tracking(Config.lan("a"))
    assert cluster.last_seen == {}
    cluster.last_seen = {"b": 1}
    assert cluster.last_seen == {"b": 1}
    assert callable(cluster.internals.last_seen)
    del cluster.last_seen
    assert cluster.last_seen == cluster.internals.last_seen
