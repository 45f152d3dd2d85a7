"""Defers the client half of aiohttp until a request is forwarded.

Importing any part of aiohttp runs its ``__init__``, which loads the client. That is a tenth of the
agent's start, and a pool without servers never uses it.
"""

from __future__ import annotations

import sys
from importlib.util import find_spec, module_from_spec

from agent.process.loading import without_ca_file

__all__ = ["defer_aiohttp_client"]


def defer_aiohttp_client() -> None:
    """Let the submodules of aiohttp be imported now, and run ``__init__`` when it is first needed."""
    spec = None if "aiohttp" in sys.modules else find_spec("aiohttp")
    if spec is None or (loader := spec.loader) is None:
        return
    package = sys.modules["aiohttp"] = module_from_spec(spec)

    def complete(name: str) -> object:
        if name.startswith("__") or find_spec(f"aiohttp.{name}"):
            raise AttributeError(name)  # `from . import name` then imports the submodule
        del vars(package)["__getattr__"]
        try:
            with without_ca_file():
                loader.exec_module(package)
        except BaseException:
            vars(package)["__getattr__"] = complete  # the next use tries again
            raise
        return getattr(package, name)

    # The version is read only for the default Server and User-Agent headers, which we never send.
    vars(package).update(__getattr__=complete, __version__="")
