"""The order of the whole suite, its Hypothesis profile, and its guard of the network."""

import os

import pytest
from hypothesis import HealthCheck, settings

from tests.support.loopback_only import OWN_NETWORK, loopback_guard, loopback_only  # noqa: F401

# This check times the generation of examples, so it fails at random on a busy machine.
settings.register_profile("busy", settings(), suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("busy")


def pytest_collection_modifyitems(items):
    """Start tests with a timeout of their own first. At the end, they would leave workers idle."""
    items.sort(key=lambda item: item.get_closest_marker("timeout") is None)


def pytest_runtest_setup(item):
    """Cases change interfaces and routes, so they must not run in the machine's own network."""
    if item.path.name.endswith("_cases.py") and OWN_NETWORK not in os.environ:
        pytest.skip("needs a network namespace: run the test that names this file")
