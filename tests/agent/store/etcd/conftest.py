"""One etcd member, and two stores on it."""

import os

import pytest

from tests.support.etcd import etcd_cluster, opened
from tests.support.prerequisites import missing


def pytest_generate_tests(metafunc):
    """etcd changed its permissions in 3.5.28, so these tests run on a current release too."""
    if metafunc.definition.get_closest_marker("system"):
        metafunc.parametrize("_release", ["etcd", "current_etcd"], indirect=True)


@pytest.fixture(autouse=True)
def _release(request, monkeypatch):
    if getattr(request, "param", None) == "current_etcd":
        binary = os.environ.get("CURRENT_ETCD_BIN") or missing("CURRENT_ETCD_BIN is not set")
        monkeypatch.setenv("ETCD_BIN", binary)


@pytest.fixture
async def etcd(tmp_path):
    async with etcd_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
async def a(etcd):
    async with opened(etcd.url()) as store:
        yield store


@pytest.fixture
async def b(etcd):
    async with opened(etcd.url()) as store:
        yield store
