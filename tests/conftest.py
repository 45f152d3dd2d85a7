"""The order of the whole suite, and its Hypothesis profile."""

from hypothesis import HealthCheck, settings

# This check times the generation of examples, so it fails at random on a busy machine.
settings.register_profile("busy", settings(), suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("busy")


def pytest_collection_modifyitems(items):
    """Start tests with a timeout of their own first. At the end, they would leave workers idle."""
    items.sort(key=lambda item: item.get_closest_marker("timeout") is None)
