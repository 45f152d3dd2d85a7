"""HCL as Consul's users write it; the values are those that Consul 1.8.7 reads."""

from __future__ import annotations

from typing import Any

import pytest

from agent.config.files import DocumentError, read_document
from agent.config.hcl import HclError, parse_hcl


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("", {}),
        ("# a\n// b\n/* c\n */ a = 1 # d", {"a": 1}),
        ('a = "b" c = true\nd = -1.5', {"a": "b", "c": True, "d": -1.5}),
        ('"a" = ["b", "c",]', {"a": ["b", "c"]}),
        ("a = { b = 1, c = 0x1F }", {"a": [{"b": 1, "c": 31}]}),
        ("a { b { c = 1 } }", {"a": [{"b": [{"c": 1}]}]}),
        ("a { b = 1 c = 2 }\na { b = 3 c = 4 }", {"a": [{"b": 1, "c": 2}, {"b": 3, "c": 4}]}),
        ('a "b" "c" { d = 1 }', {"a": [{"b": [{"c": [{"d": 1}]}]}]}),
        ("a = [{ b = 1 }, { b = 2 }]", {"a": [{"b": 1}, {"b": 2}]}),
        (r'a = "x\n\t\"y\" \u00e9 \x41 \101"', {"a": 'x\n\t"y" \u00e9 A A'}),
        (r'a = "c:\\d\\" b = "\\\""', {"a": "c:\\d\\", "b": '\\"'}),
        (r'a = "{{ GetInterfaceIP \"eth0\" }}"', {"a": '{{ GetInterfaceIP "eth0" }}'}),
        (r'a = "${b "\\c"} # no comment"', {"a": r'${b "\\c"} # no comment'}),
        ("a = <<EOF\nb\n  c\\\\\nEOF\nd = 1", {"a": "b\n  c\\\\\n", "d": 1}),
        ("a = <<-EOF\n  b\n    c\n  EOF\n", {"a": "b\n  c\n"}),
        ("a = <<-EOF\n  b\nc\n  EOF\n", {"a": "  b\nc\n"}),
    ],
)
def test_text_becomes_the_values_that_consul_reads(text: str, values: dict[str, Any]) -> None:
    assert parse_hcl(text) == (values, [])


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("a = b", "a word without quotes where a value is expected in line 1"),
        ("a = null", "a word without quotes where a value is expected in line 1"),
        ("\na: 1", '":" where "=" or "{" is expected in line 2'),
        ('a "b" = 1', '"=" where "{" is expected in line 1'),
        ('a = "s3cret', "EOF before closing string quote in line 1"),
        ('a = "s3\ncret"', "a string without its closing quote in line 2"),
        (r'a = "s3\qcret"', "an unknown escape in line 1"),
        ("a {", "the end of the file where a key is expected in line 1"),
        ("a = [1 2]", 'something else where "," or "]" is expected in line 1'),
        ("a = 0755", "a number that begins with 0 in line 1"),
        ("a = <<EOF\nbEOF\nEOF", "a line that ends in EOF, which ends the text, in line 2"),
        ("a = " + "[" * 100, "lists nested too deeply in line 1"),
        ("a {" * 100, "blocks nested too deeply in line 1"),
    ],
)
def test_an_error_names_its_line_and_no_values(text: str, error: str) -> None:
    with pytest.raises(HclError) as caught:
        parse_hcl(text)
    assert str(caught.value) == error


def test_a_key_with_two_values_is_named() -> None:
    assert parse_hcl("a = 1\na = 2\nb { c = 1\nc = 2 }") == ({"a": 2, "b": [{"c": 2}]}, ["a", "c"])


def test_json_is_read_where_hcl_is_expected() -> None:
    assert read_document(b' {"a": [{"b": 1}]}', "hcl") == ({"a": {"b": 1}}, [])


def test_hcl_is_not_read_where_json_is_expected() -> None:
    with pytest.raises(DocumentError, match=r"^not JSON: Expecting value in line 1, column 1$"):
        read_document(b"a = 1", "json")


def test_repeated_blocks_take_linear_work(monkeypatch: pytest.MonkeyPatch) -> None:
    checked: list[int] = []
    monkeypatch.setattr("agent.config.hcl._is_block", lambda one: checked.append(len(one)) or True)
    assert len(parse_hcl("a {}\n" * 1000)[0]["a"]) == 1000
    assert sum(checked) <= 2000
