"""Tokens that `consul acl set-agent-token` gives to our agent."""

import asyncio
import os

import pytest

from tests.support.agents import running
from tests.support.prerequisites import require

pytestmark = pytest.mark.interop


async def test_consuls_command_line_changes_every_token_that_it_knows() -> None:
    consul = require("consul")
    async with running("one") as one:
        address = {"CONSUL_HTTP_ADDR": f"127.0.0.1:{one.port}"}
        for kind in ("default", "agent", "master", "replication"):
            argv = (consul, "acl", "set-agent-token", kind, f"t-{kind}")
            process = await asyncio.create_subprocess_exec(*argv, env=os.environ | address)
            assert await asyncio.wait_for(process.wait(), 60) == 0
        config = one.agent.config
    assert (config.acl_token, config.acl_agent_token) == ("t-default", "t-agent")
    assert config.acl_agent_master_token == "t-master"
    assert config.acl_replication_token == "t-replication"
