"""One etcd member, and two stores on it."""

import pytest

from tests.support.etcd import etcd_cluster, opened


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
