"""Clusters for experiments: local processes and virtual time."""

from pkgutil import extend_path

# A user's project may have its own ``simulations`` folder without an __init__.py. Extend the path
# so that this package does not hide its modules.
__path__ = extend_path(__path__, __name__)
