"""`join` and `seeds` take the pair that `local_address` returns."""

import pytest

from gossip import Cluster, Config, ConfigError, SyncCluster
from gossip.joining.addresses import checked_addresses

pytestmark = pytest.mark.slow


def config(name):
    return Config.local(name, bind="127.0.0.1", port=0)


@pytest.mark.parametrize(
    ("given", "texts"),
    [
        (("10.0.0.1", 8301), ["10.0.0.1:8301"]),
        (("::1", 8301), ["[::1]:8301"]),
        ([("fe80::1%eth0", 1), "b", ("c", 2)], ["[fe80::1%eth0]:1", "b", "c:2"]),
        ((("a", 1), ("b", 2)), ["a:1", "b:2"]),
        (("a", "b"), ["a", "b"]),
        (("a", "8301"), ["a", "8301"]),
    ],
)
def test_a_pair_is_one_address_and_strings_are_several(given, texts):
    assert checked_addresses("seeds", given) == texts


@pytest.mark.parametrize("given", ["a:1", ["a", 1], ("a", True), ("a", 1, 2), [("a", "1")], 1])
def test_other_forms_are_refused(given):
    with pytest.raises(TypeError):
        Cluster(config("one"), seeds=given)


@pytest.mark.parametrize("pair", [("exec=true", 1), ("dnssrv+a", 1), ("", 1), ("a", 65536)])
def test_a_pair_is_only_a_host_and_a_port(pair):
    with pytest.raises(ConfigError):
        Cluster(config("one"), seeds=pair)


async def test_a_cluster_joins_a_pair():
    async with Cluster(config("one")) as one, Cluster(config("two")) as two:
        assert await two.join(one.local_address) == 1
        assert await two.retry_join([one.local_address]) == 1
        async with Cluster(config("three"), seeds=one.local_address) as three:
            assert three.member("one")


def test_a_sync_cluster_joins_a_pair():
    with SyncCluster(config("one")) as one, SyncCluster(config("two")) as two:
        assert two.join([one.local_address]) == 1
        assert two.retry_join(one.local_address, timeout=10) == 1
        with SyncCluster(config("three"), seeds=[one.local_address]) as three:
            assert three.member("one")
