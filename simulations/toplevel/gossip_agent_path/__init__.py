"""Let a project's own ``agent`` or ``simulations`` take precedence over ours.

A wheel keeps ours in a private folder near the end of `sys.path`; see setup.py. That position is not
enough. Python would still prefer ours to an editable project that is found by an import hook, to
a later entry of the path, and to a package without an ``__init__.py``. Such a folder is the project's
too, except when ``python -m`` runs a module that it lacks.

Our ``.pth`` file imports this module at every start of Python. So at its top it imports only what is
already loaded, which excludes `typing` and `__future__`.

PYTEST_DONT_REWRITE: without this word, pytest warns that the module was imported before it started.
"""

import sys
lazy from importlib.machinery import ModuleSpec

__all__: list[str] = []

PRIVATE = "gossip-agent-packages"


class _PrivateFolder:
    """The path entry finder of the private folder. It has no say about any other entry."""

    def __init__(self, entry: str) -> None:
        if not _is_private(entry):
            raise ImportError("not our folder")  # Python then tries the next path hook
        self._folder = entry
        self._asking: set[str] = set()

    def find_spec(self, name: str, _target: object = None) -> ModuleSpec | None:
        """Return our package of this name, unless another project uses the name."""
        if name not in {"agent", "simulations"} or name in self._asking:
            return None
        from importlib.machinery import FileFinder, SourceFileLoader  # noqa: PLC0415 - see above

        self._asking.add(name)  # another finder may search the path, and so call us again
        try:
            others = _others(name)
        finally:
            self._asking.discard(name)
        for other in others:
            # A folder without an __init__.py has no loader. It may hold only plans or data.
            if other.loader or not _runs_ours(name, other.submodule_search_locations or []):
                return None
        return FileFinder(self._folder, (SourceFileLoader, [".py"])).find_spec(name)


def _is_private(entry: object) -> bool:
    return str(entry).endswith(PRIVATE)


def _others(name: str) -> list[ModuleSpec]:
    """Return what Python would find under this name if we were not installed."""
    from importlib.machinery import PathFinder  # noqa: PLC0415 - see above

    found = [PathFinder.find_spec(name, [entry for entry in sys.path if not _is_private(entry)])]
    if PathFinder in sys.meta_path:
        # Python has already asked the earlier finders.
        later = sys.meta_path[sys.meta_path.index(PathFinder) + 1 :]
        found += [finder.find_spec(name, None) for finder in later if hasattr(finder, "find_spec")]
    return [spec for spec in found if spec is not None]


def _runs_ours(name: str, folders: list[str]) -> bool:
    """Return whether Python runs a program of ours, rather than one in the project's `folders`."""
    if sys.argv[:1] != ["-m"]:  # it is "-m" only while Python looks for the module
        return PRIVATE in "".join(sys.argv[:1])  # workers of multiprocessing inherit this path
    from pathlib import Path  # noqa: PLC0415 - see above

    word = sys.orig_argv[-len(sys.argv) :][0]  # "agent", or "-magent" with its flag
    package, *inside = (word.partition("m")[2] if word.startswith("-") else word).split(".")
    paths = [Path(folder, *inside) for folder in folders]
    return package == name and not any(
        # Hides errors: Python's own import skips a module that it cannot see, too.
        path.with_suffix(".py").exists() or (path / "__main__.py").exists()
        for path in paths
    )


sys.path_hooks.insert(0, _PrivateFolder)
# Python extends the path before it runs any .pth line. So an earlier line may have searched our folder.
for _entry in filter(_is_private, sys.path):
    sys.path_importer_cache.pop(_entry, None)
