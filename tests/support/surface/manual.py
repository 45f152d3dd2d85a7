"""What the manual shows: README.md, and the pages and examples in docs/."""

import re
from functools import cache

from tests import ROOT
from tests.support.pages import page

ABOUT_CHANGES = {"compatibility.md", "upgrading.md"}
"""These pages also name what is unstable or gone, so a mention there shows nothing."""


@cache
def _text():
    pages = [path for path in (ROOT / "docs").rglob("*.md") if path.name not in ABOUT_CHANGES]
    examples = (ROOT / "docs/examples").rglob("*.py")
    return "\n".join(path.read_text("utf-8") for path in (ROOT / "README.md", *pages, *examples))


@cache
def _words():
    return set(re.findall(r"\w+", _text()))


@cache
def _attributes():
    """Return each pair such as ``cluster.record``, also from ``cluster.telemetry().score``."""
    return set(re.findall(r"\b(\w+)(?:\(\))?\.(?=(\w+))", _text()))


@cache
def _flags():
    return set(re.findall(r"(?<![\w-])--?(\w[\w-]*)", _text()))


def shows_word(word):
    return word in _words()


def shows_attribute(owner, name):
    return (owner, name) in _attributes()


def shows_flag(name):
    """Whether a page has this flag. `name` has no dashes in front."""
    return name in _flags()


def shows_on_cluster(name):
    """Whether the reference lists a member of `Cluster`."""
    return f"`{name}`" in page("reference/classes")
