"""The order of the whole suite, its Hypothesis profile, and its guard of the network."""

from hypothesis import HealthCheck, settings

from tests.support.loopback_only import loopback_guard, loopback_only  # noqa: F401

# This check times the generation of examples, so it fails at random on a busy machine.
settings.register_profile("busy", settings(), suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("busy")


def pytest_collection_modifyitems(items):
    """Start tests with a timeout of their own first. At the end, they would leave workers idle."""
    items.sort(key=lambda item: item.get_closest_marker("timeout") is None)
