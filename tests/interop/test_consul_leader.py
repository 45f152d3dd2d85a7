"""A server of ours in bootstrap mode in a datacenter that a genuine Consul server leads."""

import json
from pathlib import Path
from typing import Any

import pytest

from simulations.local.wait import eventually
from tests.support.agents import FAST, running
from tests.support.forwarding import SERVER
from tests.support.peers import elected
lazy from simulations.peers import ConsulAgent

pytestmark = pytest.mark.interop

WEB = json.dumps({"Node": "ext", "Address": "10.0.0.9", "Service": {"Service": "web"}}).encode()


async def test_ours_leads_only_where_no_consul_server_does(start_consul: Any) -> None:
    consul: ConsulAgent = await start_consul("theirs")
    await elected(consul)
    lan = {key: value for key, value in FAST.items() if key.endswith("delay")}
    async with running("ours", pool=lan, datacenter="dc1", bootstrap=True, **SERVER) as ours:
        assert (await ours.put("/v1/catalog/register", WEB)).status == 200
        await ours.agent.join("{}:{}".format(*consul.gossip))
        await eventually(lambda: not ours.agent.leads, within=5, what="ours stops leading")
        record = Path(ours.agent.config.data_dir) / "leadership.json"
        await eventually(
            lambda: b'"theirs"' in record.read_bytes(), within=10, what="it answers our query"
        )
        theirs = (await consul.call("GET", "/v1/status/leader")).json()
        assert (await ours.get("/v1/status/leader")).json == theirs
        answer = await ours.put("/v1/catalog/register", WEB)
        assert (answer.status, answer.text) == (500, "No cluster leader")
        assert (await ours.get("/v1/catalog/service/web")).status == 500
        # Consul does not take ours for a server that speaks Raft.
        assert (await consul.call("GET", "/v1/status/peers")).json() == [theirs]

        await consul.call("PUT", "/v1/agent/leave", within=40.0)

        await eventually(lambda: ours.agent.leads, within=20, what="ours leads again")
        assert [row["Node"] for row in (await ours.get("/v1/catalog/service/web")).json] == ["ext"]
