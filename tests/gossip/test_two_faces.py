"""`SyncCluster` offers what `Cluster` does, apart from the differences listed here."""

import inspect
import re

from gossip import Cluster, Config, SyncCluster
from tests.support.pages import section

THROUGH_CALL = {"feed", "keys"}
"""Objects with coroutines of their own, which `SyncCluster.call` reaches."""
OF_THE_AGENT = set(
    re.findall(r"`(\w+)`", section("reference/compatibility", "Parts of Cluster for the agent"))
)
OTHER_ARGUMENTS = {
    "__init__": {"feed", "rng"},  # for the agent and the simulator
    "retry_join": {"timeout"},  # a thread cannot be cancelled
    "subscribe": {"on_missed"},  # it would run on the cluster's thread
}


def public(kind):
    return {name for name in dir(kind(Config.lan("one"))) if not name.startswith("_")}


def arguments(method):
    return {(p.name, p.kind, p.default) for p in inspect.signature(method).parameters.values()}


def test_both_have_the_same_names():
    assert public(Cluster) - public(SyncCluster) == THROUGH_CALL | (OF_THE_AGENT & public(Cluster))
    assert public(SyncCluster) - public(Cluster) == {"call"}


def test_both_take_the_same_arguments():
    differences = {}
    for name in (public(Cluster) & public(SyncCluster)) | {"__init__"}:
        if inspect.isfunction(method := getattr(Cluster, name, None)):
            twin = getattr(SyncCluster, name)
            assert not inspect.iscoroutinefunction(twin)
            if other := arguments(method) ^ arguments(twin):
                differences[name] = {argument for argument, _, _ in other}

    assert differences == OTHER_ARGUMENTS


def test_the_manual_describes_every_member():
    """The site shows the docstrings, also those below an attribute's assignment."""
    source = "".join(inspect.getsource(kind) for kind in Cluster.__mro__[:-1])
    attributes = set(re.findall(r'self\.(\w+) = .*\n +"""', source))
    methods = {name for name, member in inspect.getmembers(Cluster) if member.__doc__}

    assert public(Cluster) - OF_THE_AGENT - attributes - methods == set()
