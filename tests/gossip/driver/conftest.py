"""Members on loopback. Tests with the marker `both_loops` also run on uvloop."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Any

import pytest

from gossip import Cluster, Config
from tests.support.loops import pytest_asyncio_loop_factories  # noqa: F401
from tests.support.prerequisites import require_ipv6

StartNode = Callable[..., Awaitable[Cluster]]


@pytest.fixture
async def start_node() -> AsyncIterator[StartNode]:
    """A function that starts one more node on loopback, closed with the test."""
    async with AsyncExitStack() as stack:

        async def start(name: str, **settings: Any) -> Cluster:
            config = Config.local(name, **({"bind": "127.0.0.1", "port": 0} | settings))
            return await stack.enter_async_context(Cluster(config))

        yield start


@pytest.fixture(params=["127.0.0.1", "::1"])
def host(request: pytest.FixtureRequest) -> str:
    """The loopback address of each family."""
    if request.param == "::1":
        require_ipv6()
    return request.param
