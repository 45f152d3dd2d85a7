"""Files that must start an agent: one with removed settings, and one in UTF-16."""

import json
from unittest.mock import patch

import pytest

from agent.config.parse import parse
from tests.support import agents

pytestmark = pytest.mark.slow

FLAGS = "-node=one", "-bind=127.0.0.1", "-http-port=0", "-serf-lan-port=0"


def read(path):
    return parse([f"-config-file={path}", f"-data-dir={path.parent}", *FLAGS])


async def served_datacenter(config):
    """Start an agent with this configuration, and return the datacenter that it reports."""
    with patch.object(agents, "agent_config", return_value=config):
        async with agents.running() as agent:
            return (await agent.get("/v1/agent/self")).json["Config"]["Datacenter"]


@pytest.mark.parametrize("key", ["expect_quick_returns", "name_checks_at_end"])
async def test_a_removed_setting_only_gets_a_warning(tmp_path, key):
    path = tmp_path / "agent.json"
    path.write_text(json.dumps({"datacenter": "east", key: False}))

    config = read(path)

    assert await served_datacenter(config) == "east"
    (warning,) = config.warnings()
    assert (
        f"{key} (the setting was removed, and the agent always acts as if it were true)" in warning
    )


def test_removed_settings_that_are_true_get_no_warning(tmp_path):
    path = tmp_path / "agent.json"
    path.write_text(json.dumps({"expect_quick_returns": True, "name_checks_at_end": True}))

    assert read(path).warnings() == []


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
@pytest.mark.parametrize(
    ("name", "text"),
    [("agent.json", '{"datacenter": "east"}'), ("agent.hcl", 'datacenter = "east"')],
)
async def test_a_file_may_be_in_utf_16(tmp_path, name, text, encoding):
    path = tmp_path / name
    path.write_bytes(f"\N{BYTE ORDER MARK}{text}\r\n".encode(encoding))

    assert await served_datacenter(read(path)) == "east"
