"""The configuration page documents every key and flag as the code treats it."""

import re

from agent.config.consul_keys import CONSUL_FLAGS, REFUSED, WITHOUT_EFFECT
from agent.config.files import read_document
from agent.config.parse import AGENT_FLAGS
from agent.config.serf_files import SAME, TRANSLATED
from agent.config.serf_files import WITHOUT_EFFECT as SERF_WITHOUT_EFFECT
from agent.config.spellings import SETTINGS
from tests import ROOT

PAGE = (ROOT / "docs" / "reference" / "configuration.md").read_text()


def section(title: str) -> str:
    return PAGE.partition(f"\n## {title}\n")[2].partition("\n## ")[0]


def rows(title: str) -> list[list[str]]:
    """The cells of all tables in a section, without their heads."""
    lines = [line for line in section(title).splitlines() if line.startswith("| ")]
    return [
        [cell.strip() for cell in line.strip("|").split(" | ")]
        for line, before in zip(lines, ["", *lines], strict=False)
        if "---" not in line and before and not line.startswith(("| key", "| reason", "| flag"))
    ]


def quoted(cell: str) -> list[str]:
    return re.findall(r"`([^`]+)`", cell)


def test_every_file_key_is_documented() -> None:
    in_files = {key for key, setting in SETTINGS.items() if setting.file}
    assert in_files | {"service", "check"} <= set(quoted(section("Settings")))


def test_every_ignored_key_is_documented_with_its_reason() -> None:
    title = "Consul settings that have no effect"
    assert {reason: tuple(quoted(keys)) for reason, keys in rows(title)} == WITHOUT_EFFECT
    flags = {f"-{flag}" for flag, (key, _) in CONSUL_FLAGS.items() if key not in REFUSED}
    assert set(quoted(section(title).rpartition("\n\n")[2])) == flags


def test_every_refused_key_is_documented() -> None:
    assert set(quoted(section("Consul settings that are refused"))) == {*REFUSED, "-segment"}


def test_every_serf_key_is_documented() -> None:
    found = {quoted(key)[0]: here for key, here in rows("Serf configuration files")}
    assert found == {key: here for key, (here, _) in TRANSLATED.items()}
    assert set(SAME) <= SETTINGS.keys()
    assert set(quoted(section("Serf configuration files"))) >= {*SAME, *SERF_WITHOUT_EFFECT}


def test_every_flag_is_documented() -> None:
    flags = {f"-{flag.name}" for flag in AGENT_FLAGS}
    documented = {word.partition("=")[0] for line in PAGE.splitlines() for word in quoted(line)}
    assert flags - {"-format"} - documented == set()


def test_the_example_is_read() -> None:
    (example,) = re.findall(r"```hcl\n(.*?)```", PAGE, re.DOTALL)
    document, duplicates = read_document(example.encode(), "hcl")
    assert (document["service"]["check"]["interval"], duplicates) == ("10s", [])
