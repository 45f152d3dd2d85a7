"""No source takes a path that it cannot examine for an absent one, unless it says why it may.

`Path.exists`, `os.path.isdir`, `Path.glob` and their relatives hide every error. Use
`gossip.system.paths` instead. Where a hidden error does no harm, give the reason in a comment on the
line above:

    # Hides errors: these names are only for a suggestion.
    names = folder.glob("*.toml")
"""

import ast
import re

import pytest

from tests import ROOT

REASON = re.compile(r"\s*# Hides errors: \S+ \S+")
HIDING = {
    "exists", "lexists", "isdir", "isfile", "islink", "ismount", "isjunction",
    "is_dir", "is_file", "is_symlink", "is_socket", "is_fifo", "is_mount", "is_junction",
    "is_block_device", "is_char_device",
    "glob", "iglob", "rglob", "walk", "fwalk", "access",
}  # fmt: skip
MENTION = re.compile(rf"\.(?:{'|'.join(HIDING)})\b|from (?:os|os\.path|glob) import|Hides errors")
"""A file without a match need not be parsed, which keeps this test quick."""
NOT_PATHS = {"job", "self._job", "selection"}
"""These have a method `walk` of their own."""


def hides_errors(name, owner, call):
    """Judge a use of `owner.name`. `call` is its source with the arguments, if it is called."""
    if name == "access":  # a question about a right has an answer in a closed folder, too
        return owner == "os" and bool(re.search(r"F_OK|, 0\b", call))
    if name in {"walk", "fwalk"}:
        return owner not in NOT_PATHS and not re.search(r"\bon_?error=", call)
    return name in HIDING


def lines_that_hide_errors(source):
    nodes = list(ast.walk(ast.parse(source)))
    calls = {node.func: node for node in nodes if isinstance(node, ast.Call)}
    imported = {
        alias.asname or alias.name: (alias.name, node.module)
        for node in nodes
        if isinstance(node, ast.ImportFrom) and node.module in {"os", "os.path", "glob"}
        for alias in node.names
    }
    lines = set()
    for node in nodes:
        if isinstance(node, ast.Attribute) and node.attr in HIDING:
            name, owner = node.attr, ast.unparse(node.value)
        elif isinstance(node, ast.Name) and node.id in imported:
            name, owner = imported[node.id]
        else:
            continue
        if hides_errors(name, owner, ast.unparse(calls.get(node, node))):
            lines.add(node.end_lineno)
    return lines


def breaches(source):
    if not MENTION.search(source):
        return []
    hiding = lines_that_hide_errors(source)
    lines = enumerate(source.split("\n"), 1)
    explained = {number + 1 for number, line in lines if REASON.match(line)}
    return [
        *(f"{line}: use gossip.system.paths, or give a reason" for line in hiding - explained),
        *(f"{line - 1}: the next line needs no such reason" for line in explained - hiding),
    ]


@pytest.mark.parametrize("package", ["gossip", "agent", "simulations"])
def test_each_hidden_error_has_its_reason(package):
    files = sorted((ROOT / package).rglob("*.py"))

    assert files
    assert [f"{path}:{one}" for path in files for one in breaches(path.read_text())] == []


@pytest.mark.parametrize(
    "source",
    [
        "path.exists()",
        "(folder / name).is_socket()",
        "any(map(os.path.lexists, paths))",
        "from os.path import isdir as is_there\nis_there(path)",
        "from glob import iglob\niglob(pattern)",
        "folder.rglob('*')",
        "os.walk(folder)",
        "folder.walk()",
        "os.access(path, os.F_OK)",
        "os.access(path, 0)",
        "# Hides errors:\npath.exists()",
        "# Hides errors: only the next line.\nfirst.exists()\nsecond.exists()",
        "# Hides errors: the call has gone.\nexists(path)",
    ],
)
def test_the_checker_finds_each_form(source):
    assert len(breaches(source)) == 1


@pytest.mark.parametrize(
    "source",
    [
        "from gossip.system.paths import exists\nexists(path)",
        "os.walk(folder, onerror=refuse)",
        "os.access(path, os.W_OK)",
        "job.walk(names, step), route.access",
        "# Hides errors: it only chooses the advice.\npath.exists()",
    ],
)
def test_the_checker_accepts_the_safe_forms(source):
    assert breaches(source) == []
