"""A Consul-compatible agent around a gossip member.

It uses the library through `Cluster`. docs/architecture.md lists its folders by layer.

PYTEST_DONT_REWRITE: without this word, pytest warns if the package was imported before it started.
"""

import os
import sys

# An installed package hides a project's own agent/ folder that has no __init__.py, so search that
# too. pkgutil.extend_path does the same, but its imports would slow every command.
_folders = (f"{entry or '.'}/agent" for entry in sys.path)
# Hides errors: Python's own import skips a folder that it cannot search, too.
__path__ += [f for f in _folders if os.access(f, os.X_OK) and not os.access(f"{f}/__init__.py", 0)]
