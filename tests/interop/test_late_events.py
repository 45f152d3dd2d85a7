"""Nothing is owed to a datacenter of 0.9.9 or of genuine Consul, which cannot judge a late event."""

from contextlib import AsyncExitStack
from uuid import uuid4

import pytest

from simulations.local.agent import our_agent
from simulations.local.wait import eventually
from tests.support.agents import WAN, running

pytestmark = pytest.mark.interop

WITHIN = 60


async def test_other_software_is_owed_nothing_and_0_9_9_takes_a_retry(
    previous_release, start_consul, ports, tmp_path
):
    consul = await start_consul("theirs", datacenter="consul")
    old = our_agent(
        "old",
        ports=ports,
        folder=tmp_path / "old",
        server=True,
        command=previous_release,
        arguments=["-datacenter=old"],
    )
    target = f"/v1/event/fire/deploy?dc=*&retain&id={uuid4()}"
    async with AsyncExitStack() as stack:
        stack.push_async_callback(old.process.close)
        await old.restart(WITHIN)
        ours = await stack.enter_async_context(running("ours", **WAN))
        for other in (consul, old):
            await ours.put("/v1/agent/join/{}:{}?wan=1".format(*other.wan))
        await old.process.kill()

        first = (await ours.put(target, b"v2")).json["Datacenters"]

        assert [(name, bool(one["Error"]), "Owed" in one) for name, one in first.items()] == [
            ("dc1", False, False),
            ("consul", True, False),
            ("old", True, False),
        ]
        assert "Datacenters" not in (await ours.get("/v1/event/retained")).json["Events"][0]
        await old.restart(WITHIN)

        async def is_completed():
            return (await ours.put(target, b"v2")).json["Datacenters"]["old"].get("Retained")

        await eventually(is_completed, within=WITHIN)
