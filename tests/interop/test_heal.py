"""A state of the previous release brings a member back, together with that member's event."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from gossip import MemberJoined, MemberStatus, UserEvent
from gossip.wire.address import join_host_port
from simulations.local.agent import our_agent
from simulations.local.wait import eventually

pytestmark = pytest.mark.interop

WITHIN = 30


async def test_the_sender_is_listed_before_its_event(previous_release, start_ours, ports, tmp_path):
    async with AsyncExitStack() as stack:

        async def start(name, folder):
            agent = our_agent(
                name, ports=ports, folder=tmp_path / folder, server=False, command=previous_release
            )
            stack.push_async_callback(agent.process.close)
            await agent.restart(WITHIN)
            return agent

        async def has_the_event(agent):
            events, _ = await agent.events("deploy")
            return events

        async def has_stopped_gossiping(agent):
            stats = (await agent.call("GET", "/v1/agent/self")).json()["Stats"]
            return stats["serf_lan"]["event_queue"] == "0"

        # The sender leaves us, and runs again in a pool that we do not know. That needs no cut.
        ours = await start_ours("ours", probe_timeout=WITHIN, probe_interval=20 * WITHIN)
        former, informer = await asyncio.gather(start("sender", "1"), start("informer", "2"))
        await ours.join([join_host_port(*former.gossip)])
        await former.leave(WITHIN)
        await eventually(lambda: ours.member("sender").status is MemberStatus.LEFT, within=WITHIN)
        sender = await start("sender", "3")
        await informer.join([sender.gossip])
        await sender.fire("deploy", b"v2")
        await eventually(lambda: has_the_event(informer), within=WITHIN)
        for agent in (sender, informer):
            await eventually(lambda agent=agent: has_stopped_gossiping(agent), within=WITHIN)
        events = ours.subscribe(kinds=(MemberJoined, UserEvent))

        sender.process.pause()  # over the loopback, its ack could be as quick as the event
        joining = asyncio.create_task(ours.join([join_host_port(*informer.gossip)]))
        await eventually(lambda: ours.stats().get("returns_checked"), within=WITHIN)
        await informer.members()
        sender.process.resume()
        await joining

        joined = set()
        async with asyncio.timeout(WITHIN):
            async for event in events:
                if isinstance(event, UserEvent):
                    break
                joined.add(event.member.name)
        assert joined == {"informer", "sender"}
