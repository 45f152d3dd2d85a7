"""Filter expressions match as in Consul 1.8.7, and errors give their position."""

from contextlib import suppress
from urllib.parse import quote

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.http.filters.fields import CHECK, INSTANCE, SERVICE, Fields
from agent.http.filters.matching import ItemFilter
from agent.http.filters.syntax import MAX_DEPTH, MAX_LENGTH, MAX_TERMS, FilterError, parse
from tests.support.agents import running

ONE = {
    "ID": "web-1",
    "Service": "web",
    "Tags": ["a", "b"],
    "Meta": {"v": "1", "k.x": "y"},
    "Port": 80,
    "TaggedAddresses": {"lan": {"Address": "1.2.3.4", "Port": 5}},
    "Weights": {"Passing": 3, "Warning": 1},
    "EnableTagOverride": False,
}
TWO = {"ID": "web-2", "Service": "web", "Tags": [], "Meta": None, "Port": 81} | {
    "Weights": {"Passing": 1, "Warning": 1},
    "EnableTagOverride": True,
}
BOTH = ["web-1", "web-2"]


# Consul's answers for two such services.
@pytest.mark.parametrize(
    ("expression", "left"),
    {
        "Service == web": BOTH,
        "Service==web": BOTH,
        " Service  !=  web ": [],
        "Service == `web`": BOTH,
        r'Service == "we\x62"': BOTH,
        "Service == Service": [],
        'Service == "web" and Port == 80': ["web-1"],
        "(Service == web) and (Port == 79 or Port==81)": ["web-2"],
        "Port == 81 or Port == 80 and Service == x": ["web-2"],
        "not Port == 80": ["web-2"],
        "not not Port == 80": ["web-1"],
        "not (Port == 80 or Port == 81)": [],
        'Port == "0x50"': ["web-1"],
        "Port == -1": [],
        "a in Tags": ["web-1"],
        "a not in Tags": ["web-2"],
        'Tags contains "b"': ["web-1"],
        "Tags not contains b": ["web-2"],
        "Tags is empty": ["web-2"],
        "Tags is not empty": ["web-1"],
        "Meta.v == 1": ["web-1"],
        "Meta.v != 1": ["web-2"],
        "Meta.none == 1": [],
        "Meta.none != 1": BOTH,
        "Meta.none not matches x": BOTH,
        "x not in Meta.none": BOTH,
        "x in Meta.none": [],
        'Meta["k.x"] == y': ["web-1"],
        '"/Meta/k.x" == y': ["web-1"],
        "v in Meta": ["web-1"],
        "Meta contains none": [],
        "Meta is empty": ["web-2"],
        'ID matches "-[1]$"': ["web-1"],
        'ID not matches "-[1]$"': ["web-2"],
        '"-1" in ID': ["web-1"],
        'ID not contains "-1"': ["web-2"],
        "TaggedAddresses.lan.Port == 5": ["web-1"],
        "TaggedAddresses.lan.Port != 5": ["web-2"],
        "TaggedAddresses.wan.Port != 5": BOTH,
        "Weights.Passing == 3": ["web-1"],
        "EnableTagOverride == T": ["web-2"],
        "EnableTagOverride != true": ["web-1"],
        'Proxy.DestinationServiceName == ""': BOTH,
    }.items(),
)
def test_an_expression_selects_what_it_selects_in_consul(expression: str, left: list[str]) -> None:
    matches = compile_filter(expression, SERVICE)
    assert [service["ID"] for service in (ONE, TWO) if matches(service)] == left


def compile_filter(text: str, record: Fields) -> ItemFilter:
    made = ItemFilter(text, record)
    made.compile()
    return made


@pytest.mark.parametrize(
    ("expression", "matched"),
    {
        "Checks.Status == critical": True,
        "Checks.Status != critical": True,
        "Checks.Status == warning": False,
        "not Checks.Status == critical": False,
        "Checks.ServiceTags contains a": True,
        "Checks is empty": False,
        "Node.Meta.env == prod": True,
    }.items(),
)
def test_a_list_of_checks_matches_when_one_of_them_does(expression: str, *, matched: bool) -> None:
    checks = [
        {"Status": "passing", "ServiceTags": []},
        {"Status": "critical", "ServiceTags": ["a"]},
    ]
    instance = {"Node": {"Meta": {"env": "prod"}}, "Service": ONE, "Checks": checks}
    assert compile_filter(expression, INSTANCE)(instance) is matched


@pytest.mark.parametrize(
    ("expression", "reason"),
    {
        "Foo == 1": 'Selector "Foo" is not valid',
        "service == web": 'Selector "service" is not valid',
        "Meta.v.x == 1": 'Selector "Meta.v.x" is not valid',
        "Tags == a": 'Invalid match operator "Equal" for selector "Tags"',
        "Port is not empty": 'Invalid match operator "Is Not Empty" for selector "Port"',
        "Tags not matches a": 'Invalid match operator "Not Matches" for selector "Tags"',
        "Port == abc": 'Failed to coerce value "abc" for selector "Port": not a whole number',
        f"Port == {1 << 63}": "not a whole number",
        'EnableTagOverride == ""': "not a truth value",
        'ID matches "["': 'Failed to compile regular expression "["',
        "Service = web": "1:9 (8): unexpected '='",
        "Service == web AND Port == 80": "1:16 (15): expected and, or, or the end, found 'AND'",
        "Service ==\nweb x": "2:5 (15): expected and, or, or the end",
        "Service == web and": "1:19 (18): expected a selector or a value, found the end",
        "Service": "1:8 (7): expected an operator",
        "(Service == web": "1:1 (0): Unmatched parentheses",
        "Service == web)": "1:15 (14): expected and, or, or the end, found ')'",
        'Service == "web': "1:12 (11): Unterminated string literal",
        "Port == 080": "1:9 (8): Invalid number literal",
        r'Service == "\q"': "a backslash in a string has no meaning",
        r'Service == "\UFFFFFFFF"': "no character has the number FFFFFFFF",
        "   ": "found the end",
        "(" * (MAX_DEPTH + 1): f"more than {MAX_DEPTH} parentheses",
        " or ".join(["a == b"] * (MAX_TERMS + 1)): f"more than {MAX_TERMS} comparisons",
        "x" * (MAX_LENGTH + 1): f"exceed the limit of {MAX_LENGTH}",
    }.items(),
)
def test_an_error_gives_its_position(expression: str, reason: str) -> None:
    with pytest.raises(FilterError) as raised:
        compile_filter(expression, SERVICE)
    assert str(raised.value).startswith("Failed to create boolean expression evaluator: ")
    assert reason in str(raised.value)


WORDS = ["(", ")", "and", "or", "not", "in", "is", "empty", "==", "!=", "contains", "matches"]


@given(st.lists(st.sampled_from([*WORDS, "Status", "x", '"', "`", "\\", "0", "-", "[", "]", " "])))
def test_any_text_compiles_or_raises_filter_error(words: list[str]) -> None:
    for text in ("".join(words), " ".join(words)):
        with suppress(FilterError):
            compile_filter(text, CHECK)({"Status": "x"})


@given(st.text())
def test_any_string_can_be_matched_as_a_literal(text: str) -> None:
    quoted = "".join(f"\\U{ord(char):08x}" for char in text if not "\ud800" <= char <= "\udfff")
    wanted = "".join(char for char in text if not "\ud800" <= char <= "\udfff")
    if len(quoted) < MAX_LENGTH - 20:
        assert compile_filter(f'Status == "{quoted}"', CHECK)({"Status": wanted})
        assert parse(f'Status == "{quoted}"').value == wanted


async def test_every_field_of_a_member_can_be_filtered():
    async with running() as one:
        (member,) = (await one.get("/v1/agent/members")).json
        values = member | {"Tags.dc": member["Tags"]["dc"]}
        del values["Tags"]

        for field, value in values.items():
            for operator, expected in (("==", [member]), ("!=", [])):
                expression = quote(f'{field} {operator} "{value}"')
                assert (await one.get(f"/v1/agent/members?filter={expression}")).json == expected
