"""Agents that advertise a public address. `test_run.py` runs these in a network namespace."""

import signal
lazy from pathlib import Path

from tests.support.agent_process import client, started
from tests.support.agents import running


async def test_a_public_bind_without_a_key_stays_visible() -> None:
    async with running() as private:
        assert (await private.get("/v1/agent/self")).json["Stats"]["agent"]["warnings"] == ""
    async with running(advertise_addr="8.8.8.8") as public:
        shown = (await public.get("/v1/agent/self")).json
        assert "not encrypted" in shown["Stats"]["agent"]["warnings"]


def test_a_public_bind_without_a_key_is_warned_about(tmp_path: Path) -> None:
    argv = ("-advertise=8.8.8.8",)
    with started(*client(tmp_path, *argv)) as agent:
        agent.until(r"\[WARN\].*gossip is not encrypted")
    with started(*client(tmp_path, *argv, "-encrypt=cg8StVXbQJ0gPvMd9o7yrg==")) as agent:
        agent.until("Log data")
        agent.get("/")
        _, out, err = agent.end(signal.SIGTERM)
        assert "not encrypted" not in out
        assert "cg8StVXbQJ0gPvMd9o7yrg" not in out + err
