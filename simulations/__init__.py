"""Clusters for experiments, on local processes and in virtual time.

It knows the agent only as a program, and must not know the tests.

PYTEST_DONT_REWRITE: without this word, pytest warns if the package was imported before it started.
"""

from pkgutil import extend_path

# A user's project may have its own ``simulations`` folder without an __init__.py. Extend the path
# so that this package does not hide its modules.
__path__ = extend_path(__path__, __name__)
