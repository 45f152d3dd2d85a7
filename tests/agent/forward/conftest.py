"""Tests with the marker `both_loops` also run on uvloop."""

from tests.support.loops import pytest_asyncio_loop_factories  # noqa: F401
