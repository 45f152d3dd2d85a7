"""Every promise on the pages Security and TLS (a sentence in bold) has a test that names it."""

import ast
import re

import pytest

from tests.support.pages import ROOT, page

PROMISES = [
    " ".join(text.split())
    for name in ("reference/security", "reference/tls")
    for text in re.findall(r"\*\*(.+?)\*\*", page(name), re.DOTALL)
]


def promised(path_text: str) -> set[str]:
    """Return the arguments of ``pytest.mark.promise`` in the source of a test file."""
    calls = [node for node in ast.walk(ast.parse(path_text)) if isinstance(node, ast.Call)]
    return {
        argument.value
        for call in calls
        if isinstance(call.func, ast.Attribute) and call.func.attr == "promise"
        for argument in call.args
        if isinstance(argument, ast.Constant) and isinstance(argument.value, str)
    }


@pytest.fixture(scope="module")
def kept() -> set[str]:
    texts = [path.read_text(encoding="utf-8") for path in (ROOT / "tests").rglob("test_*.py")]
    return {promise for text in texts if "mark.promise(" in text for promise in promised(text)}


@pytest.mark.parametrize("promise", PROMISES)
def test_a_test_keeps_the_promise(promise: str, kept: set[str]) -> None:
    assert promise in kept


def test_no_test_names_a_promise_that_the_page_does_not_make(kept: set[str]) -> None:
    assert len(PROMISES) > 10
    assert kept <= set(PROMISES)
