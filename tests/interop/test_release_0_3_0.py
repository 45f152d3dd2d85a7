"""One pool with an agent of release 0.3.0 and one of this release."""

from __future__ import annotations

import asyncio
import base64
import contextlib

import pytest

from agent.version import BUILD
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent
from simulations.local.wait import eventually

pytestmark = pytest.mark.interop


async def test_events_receipts_and_queries_go_both_ways(release_0_3_0, ports, tmp_path):
    handlers = [
        f"-event-handler=user:good=cat >>{tmp_path}/$SERF_SELF_NAME.ran",
        "-event-handler=user:bad=echo no disk >&2; exit 3",
        "-event-handler=query:who=printf $SERF_SELF_NAME",
    ]
    # Its first run waits for the gate, so that the third event overtakes the second.
    gate, latest = tmp_path / "gate", tmp_path / "latest"
    only_new = f"-event-handler=latest:v=cat >>{latest}; until [ -e {gate} ]; do sleep 0.05; done"
    agents = old, new = [
        LocalAgent(
            name, command, http_port=ports.take(), gossip_port=ports.take(), folder=tmp_path / name,
            arguments=[*handlers, only_new] if name == "new" else handlers, fork=True,
        )
        for name, command in (("old", release_0_3_0), ("new", DEFAULT_COMMAND))
    ]  # fmt: skip

    async def joined():
        return await old.alive() == await new.alive() == {"old", "new"}

    async def put(agent, path):
        return (await agent.call("PUT", path, agent.name.encode(), within=60)).json()

    async with contextlib.AsyncExitStack() as stack:
        for agent in agents:
            stack.push_async_callback(agent.process.close)
        await asyncio.gather(*(agent.restart(30) for agent in agents))
        await new.join([old.gossip])
        await eventually(joined, within=30)
        builds = [member["Tags"]["build"] for member in await old.member_table()]
        assert builds == [BUILD, "0.3.0:gossip-agent"]

        for agent in agents:
            for name, outcome in (("good", ("handled", 0)), ("bad", ("failed", 3))):
                fired = await put(agent, f"/v1/event/fire/{name}?receipts=handled&wait=30s")
                members = fired["Receipts"]["Members"]
                outcomes = {node: (one["State"], one["Exit"]) for node, one in members.items()}
                assert outcomes == {"old": outcome, "new": outcome}
                assert fired["Receipts"]["Complete"] == (name == "good")
            replies = (await put(agent, "/v1/agent/query/who?timeout=30s"))["Replies"]
            answers = {one["From"]: base64.b64decode(one["Payload"]) for one in replies}
            assert answers == {"old": b"old", "new": b"new"}

        await old.fire("v", b"1")
        await eventually(latest.exists, within=30)
        skipped = "/v1/event/fire/v?id=00000000-0000-4000-8000-000000000002&wait=30s&receipts"
        await put(old, skipped)
        await put(new, "/v1/event/fire/v?wait=30s&receipts")
        gate.touch()
        # No member ran it. Only the new release can tell, and calls that incomplete.
        for agent, verdict in ((old, ("handled", True)), (new, ("superseded", False))):
            receipts = (await put(agent, f"{skipped}=handled"))["Receipts"]
            assert (receipts["Members"]["new"]["State"], receipts["Complete"]) == verdict
        assert latest.read_text() == "1\nnew\n"

    for agent in agents:
        assert (tmp_path / f"{agent.name}.ran").read_text() == "old\nnew\n"
