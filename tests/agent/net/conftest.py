"""The transport matters here, so tests run on both event loops."""

from tests.support.loops import pytest_asyncio_loop_factories  # noqa: F401
