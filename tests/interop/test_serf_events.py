"""User events between our agents and genuine Serf agents, under Serf's event names."""

import base64
lazy from pathlib import Path

import pytest

from simulations.local.wait import eventually
from tests.support.agents import running
from tests.support.peers import collect_events, user_events
lazy from simulations.peers import SerfAgent
lazy from tests.interop.conftest import StartSerf
lazy from tests.support.agents import TestAgent

pytestmark = pytest.mark.interop


async def joined(ours: TestAgent, serf: SerfAgent) -> None:
    """Join the agents and wait until they see each other."""
    host, port = serf.gossip
    assert (await ours.put(f"/v1/agent/join/{host}:{port}")).status == 200

    async def both() -> bool:
        return len(await serf.alive()) == 2 == len(ours.agent.cluster.members())

    await eventually(both, within=10, what="both see each other")


async def test_serf_handlers_run_only_for_events_fired_in_serfs_format(
    start_serf: StartSerf, tmp_path: Path
) -> None:
    file = tmp_path / "handled"
    handler = f"-event-handler=user:deploy=(cat; echo $SERF_USER_EVENT) >>{file}"
    serf = await start_serf("go", arguments=[handler])
    async with running("py") as ours:
        await joined(ours, serf)
        await collect_events(serf, "user")
        for query in ("", "?serf&coalesce=false"):
            answer = await ours.put(f"/v1/event/fire/deploy{query}", b"v2")
            assert answer.status == 200

        await eventually(
            lambda: file.exists() and file.read_text().count("\n") >= 2,
            within=10,
            what="the handler has run",
        )

        assert file.read_text() == "v2\ndeploy\n"
        both = ["consul:event:deploy", "deploy"]
        await eventually(  # of the messages that wait, memberlist takes the newest first
            lambda: sorted(event["Name"] for event in user_events(serf)) == both,
            within=10,
            what="the stream shows both",
        )


async def test_an_event_of_a_serf_agent_ends_a_blocking_query_for_its_name(
    start_serf: StartSerf,
) -> None:
    serf = await start_serf("go")
    async with running("py") as ours:
        await joined(ours, serf)
        waiting = await ours.get("/v1/event/list?name=deploy")
        await serf.rpc.fire("deploy", b"v2")
        await serf.rpc.fire("other", b"")

        answer = await ours.get(f"/v1/event/list?name=deploy&index={waiting.index}&wait=10s")

    (event,) = answer.json
    assert (event["Name"], event["Version"]) == ("deploy", 0)
    assert base64.b64decode(event["Payload"]) == b"v2"
