"""Load the pytest plugin without clashing with the tested project's packages.

pytest imports every installed plugin at startup. Many projects have their own ``gossip``, ``agent``
or ``simulations`` folder, which would hide our package or be hidden by it. This uniquely named
module therefore loads `simulations.pytest_plugin` from its install location.

If a package name resolves to our package, the plugin imports it normally, so tests see the same
classes. Otherwise it imports ours under an alias such as ``gossip_agent_simulations``.

`GossipCluster`, the type of the fixture, is imported on first use.
"""

import builtins
import sys
from functools import cache
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec, spec_from_file_location
from pathlib import Path
from typing import TYPE_CHECKING, Any
lazy from collections.abc import Sequence
lazy from types import ModuleType

import pytest

if TYPE_CHECKING:
    # In a wheel, setup.py points this import at a copy that no project's package can hide.
    from simulations.fixture.base import GossipCluster

__all__ = ["GossipCluster", "plugin"]

PACKAGES = ("agent", "gossip", "simulations")
PREFIX = "gossip_agent_"
"""The alias prefix for a shadowed package."""
_FOLDER = Path(__file__).resolve().parents[1]
ROOT = _FOLDER.parents[1] if _FOLDER.parts[-2:] == ("simulations", "toplevel") else _FOLDER
"""``site-packages``, or the source of an editable install."""


def _folder_of(package: str) -> Path:
    """Return where our `package` is. A wheel has two of them in a private folder; see setup.py."""
    private = ROOT / "gossip-agent-packages" / package
    # Hides errors: this runs before our packages can be imported, and that import then fails.
    return private if private.is_dir() else ROOT / package


@cache
def hidden(package: str) -> bool:
    """Return whether our `package`, or ``gossip``, on which it depends, is shadowed.

    The result is cached at first use.
    """
    module = sys.modules.get(package)
    spec = find_spec(package) if module is None else module.__spec__
    folders = (spec.submodule_search_locations if spec else None) or []
    if _folder_of(package) not in [Path(folder).resolve() for folder in folders]:
        return True
    return package != "gossip" and hidden("gossip")


def _import(
    name: str,
    globals: Any = None,  # noqa: A002 - matches __import__
    locals: Any = None,  # noqa: A002
    fromlist: Sequence[str] | None = (),
    level: int = 0,
) -> ModuleType:
    """``__import__`` of the modules that are loaded here."""
    package = name.partition(".")[0]
    if level == 0 and package in PACKAGES and hidden(package):
        name = PREFIX + name
    return builtins.__import__(name, globals, locals, fromlist or (), level)


class _Loader(SourceFileLoader):
    """Runs a module whose import statements use `_import`."""

    def exec_module(self, module: ModuleType) -> None:
        module.__dict__["__builtins__"] = {**vars(builtins), "__import__": _import}
        super().exec_module(module)


class _Finder:
    """Finds our packages and their modules under their `PREFIX` aliases."""

    @staticmethod
    def find_spec(
        name: str, path: Sequence[str] | None = None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """The module of this name, or None if it is not one of ours."""
        package, _, inside = name.removeprefix(PREFIX).partition(".")
        if not name.startswith(PREFIX) or package not in PACKAGES:
            return None
        if inside:
            spec = PathFinder.find_spec(name, path)
        else:
            spec = spec_from_file_location(package, _folder_of(package) / "__init__.py")
        if spec is None or spec.origin is None:
            return spec
        found = ModuleSpec(name, _Loader(name, spec.origin), origin=spec.origin)
        found.submodule_search_locations = spec.submodule_search_locations
        found.has_location = True
        return found


class _Unavailable:
    """Replaces a plugin that cannot be loaded, so that only tests with the fixture fail."""

    def __init__(self, error: Exception) -> None:
        self._error = error

    def pytest_configure(self, config: pytest.Config) -> None:
        config.addinivalue_line("markers", "gossip_cluster: configure the gossip_cluster fixture")

    @pytest.fixture
    def gossip_cluster(self) -> None:
        """Fail with the reason why the plugin could not be loaded."""
        raise ImportError(f"cannot load gossip_cluster: {self._error!r}") from self._error


def _load() -> object:
    try:
        return import_module(f"{PREFIX}simulations.pytest_plugin")
    except Exception as error:  # noqa: BLE001 - another distribution may have replaced our files
        return _Unavailable(error)


if not TYPE_CHECKING:  # a type checker would accept every misspelled name

    def __getattr__(name: str) -> type:
        if name != "GossipCluster":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return _import("simulations.fixture.base", fromlist=[name]).GossipCluster


sys.meta_path.insert(0, _Finder)
plugin = _load()
"""What pytest registers."""
