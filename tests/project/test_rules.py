"""Every rule number in test names, comments and checkers is explained in tests/RULES.md."""

import re

import pytest

from tests import ROOT

IN_TEXT = re.compile(r"(?<![\w%])([RG](?=-)|[SHLEFDWK])-?(\d{1,2})\b")
IN_NAME = re.compile(r"_([RGSHLEFDWK])(\d{1,2})(?=_|$)")


def rules_in(source):
    """Return the rule numbers in a text as (letter, number) pairs."""
    found = IN_TEXT.findall(source)
    for name in re.findall(r"def (test_\w+)", source):
        found += IN_NAME.findall(name.upper())
    return {(letter, int(number)) for letter, number in found}


def test_every_rule_in_use_is_listed_once():
    rows = re.findall(r"(?m)^\| ([A-Z]-?\d+) \|", (ROOT / "tests" / "RULES.md").read_text())
    listed = rules_in(" ".join(rows))

    unlisted = {
        path: rules
        for folder in ("gossip", "agent", "simulations", "tests")
        for path in (ROOT / folder).rglob("*.py")
        if (rules := rules_in(path.read_text()) - listed)
    }

    assert unlisted == {}
    assert len(listed) == len(rows)


@pytest.mark.parametrize(
    ("source", "rules"),
    [
        ("def test_r01_g12_example():", {("R", 1), ("G", 12)}),
        ("# See R-35 and S19.", {("R", 35), ("S", 19)}),
        ("def test_re2_on_ipv6(): 'S101 %F0'", set()),
    ],
)
def test_rule_numbers_are_recognized(source, rules):
    assert rules_in(source) == rules
