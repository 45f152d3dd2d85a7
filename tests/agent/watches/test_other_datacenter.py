"""An event watch cannot get the events of another datacenter, so it is refused."""

import asyncio
import json
from unittest.mock import patch

import pytest

from agent.cli import main
from agent.daemon.reload import Reloader
from gossip import ConfigError
from simulations.virtual_agent import config_from_flags
from tests.support.agents import running

pytestmark = pytest.mark.slow


def config_file(folder, **watch):
    settings = {"datacenter": "east", "data_dir": str(folder / "data"), "bind_addr": "127.0.0.1"}
    path = folder / "agent.json"
    path.write_text(json.dumps(settings | {"watches": [watch | {"args": ["true"]}]}))
    return str(path)


@pytest.mark.parametrize("datacenter", ["west", "*"])
def test_the_configuration_is_refused(tmp_path, capsys, datacenter):
    path = config_file(tmp_path, type="event", datacenter=datacenter)
    with pytest.raises(ConfigError, match="Move it to an agent there"):
        config_from_flags([f"-config-file={path}"])
    assert main(["validate", path]) == 1
    assert "Move it to an agent there" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("kind", "datacenter"), [("event", "east"), ("event", "East"), ("event", ""), ("nodes", "west")]
)
def test_the_own_datacenter_and_other_types_stay_valid(tmp_path, kind, datacenter):
    path = config_file(tmp_path, type=kind, datacenter=datacenter)
    assert len(config_from_flags([f"-config-file={path}"]).watches) == 1


async def test_a_reload_fails_also_if_the_file_names_that_datacenter_as_the_own(tmp_path):
    """The agent keeps its datacenter until a restart."""
    path = config_file(tmp_path, type="event", datacenter="east")
    watches = config_from_flags([f"-config-file={path}"]).watches
    async with running() as one:
        config = one.agent.config.replace(datacenter="east", watches=watches)
        one.agent.reloader = Reloader(one.agent, lambda: config, one.http.follow_config).reload
        answer = await one.put("/v1/agent/reload")
        assert (answer.status, "Move it to an agent there" in answer.text) == (500, True)
        assert not one.agent.config.watches


@pytest.mark.parametrize("handler", [[], ["false"]])
async def test_the_command_is_refused_before_its_handler_runs(capsys, handler):
    async with running() as one:
        command = ["watch", f"-http-addr=127.0.0.1:{one.port}", "-type=event", "-dc=west", *handler]
        with patch("agent.commands.watch.Interrupts"):  # only the main thread can catch signals
            assert await asyncio.to_thread(main, command) == 1
    assert "Ask an agent of that datacenter" in capsys.readouterr().err
