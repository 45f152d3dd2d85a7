"""The order of the whole suite."""


def pytest_collection_modifyitems(items):
    """Start tests with a timeout of their own first. At the end, they would leave workers idle."""
    items.sort(key=lambda item: item.get_closest_marker("timeout") is None)
