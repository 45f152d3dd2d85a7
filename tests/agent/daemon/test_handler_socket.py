"""The socket through which handlers call an agent that serves only HTTPS."""

import os
from contextlib import ExitStack
from pathlib import Path

import aiohttp
import pytest

from agent.daemon.handler_socket import VARIABLE, serve_handlers
from agent.process.programs import child_environment

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("data_dir", [None, Path("long" * 30)])
async def test_a_temporary_folder_replaces_an_unusable_data_directory(one, monkeypatch, data_dir):
    monkeypatch.delenv(VARIABLE, raising=False)
    with ExitStack() as at_exit:
        await serve_handlers(one.http, data_dir, at_exit)
        path = Path(child_environment()[VARIABLE].removeprefix("unix://"))
        async with aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(path))) as client:
            for host, status in (("", 200), ("other.example", 421)):
                async with client.get(
                    "http://localhost/v1/agent/members", headers={"Host": host}
                ) as answer:
                    assert answer.status == status
    assert not path.parent.exists()


async def test_the_address_that_the_agent_inherited_is_kept(one, monkeypatch):
    monkeypatch.setenv(VARIABLE, "https://chosen.example")
    with ExitStack() as at_exit:
        await serve_handlers(one.http, None, at_exit)
        assert os.environ[VARIABLE] == "https://chosen.example"


async def test_a_required_socket_overrides_the_inherited_address(one, monkeypatch):
    monkeypatch.setenv(VARIABLE, "https://chosen.example")
    with ExitStack() as at_exit:
        await serve_handlers(one.http, None, at_exit, required=True)
        assert child_environment()[VARIABLE].startswith("unix://")
