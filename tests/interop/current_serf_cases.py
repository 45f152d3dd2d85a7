"""A Nomad server and library members in an encrypted pool; run by test_current_serf.py.

The namespace has only loopback, so Nomad can reach nothing but these members.
"""

import json
import uuid
from contextlib import AsyncExitStack
from functools import partial

import pytest

from gossip import Cluster, Config, MemberStatus
from gossip.swim.evidence import Path
from gossip.wire.keyring import encode_key
from simulations.cluster.network.nftables import Among, Rule, replace_rules
from simulations.local import wait
from simulations.local.http_requests import request
from simulations.local.process import Process
from tests.support.prerequisites import require

pytestmark = [pytest.mark.interop, pytest.mark.timeout(360)]

KEY = b"k" * 32
HTTP_PORT = 4646
SERF_PORT = 4648
NOMAD = "nomad.global"
IPS = {NOMAD: "127.0.0.2", "a.ours": "127.0.0.3", "b.ours": "127.0.0.4", "c.ours": "127.0.0.5"}

eventually = partial(wait.eventually, within=120, every=0.2)


@pytest.fixture
async def nomad(tmp_path):
    """A server without a client, which would examine the machine and look for a cloud."""
    config = {
        "name": "nomad",
        "data_dir": str(tmp_path / "data"),
        "bind_addr": IPS[NOMAD],
        "advertise": dict.fromkeys(("http", "rpc", "serf"), IPS[NOMAD]),
        "disable_update_check": True,
        "server": {"enabled": True, "bootstrap_expect": 1, "encrypt": encode_key(KEY)},
        "client": {"enabled": False},
        "consul": {"auto_advertise": False, "server_auto_join": False, "client_auto_join": False},
    }
    file = tmp_path / "nomad.json"
    file.write_text(json.dumps(config))
    command = [require("nomad"), "agent", f"-config={file}"]
    async with Process("nomad", command, log=tmp_path / "log") as process:
        await eventually(members_at_nomad, what=lambda: f"Nomad answers{process.tail()}")
        yield process
        print(process.tail(60))  # pytest shows it after a failure


@pytest.fixture
async def ours():
    """Three members. They probe more often than Nomad, but suspect as long."""
    timings = {"probe_interval": 1.0, "probe_timeout": 0.3, "suspicion_mult": 30}
    async with AsyncExitStack() as stack:
        members = []
        for name in ("a.ours", "b.ours", "c.ours"):
            config = Config.wan(
                name, bind=IPS[name], port=SERF_PORT, keys=[KEY], tags=server_tags(name), **timings
            )
            members.append(await stack.enter_async_context(Cluster(config)))
        yield members


def server_tags(name):
    """Nomad admits only servers. Another region keeps ours out of its Raft."""
    return {
        "role": "nomad",
        "region": "ours",
        "dc": "dc1",
        "port": "4647",
        "build": "1.11.3",
        "vsn": "1",
        "raft_vsn": "3",
        "id": str(uuid.uuid5(uuid.NAMESPACE_DNS, name)),
    }


async def ask_nomad(method, target):
    return await request((IPS[NOMAD], HTTP_PORT), method, target, within=60)


async def members_at_nomad():
    answer = await ask_nomad("GET", "/v1/agent/members")
    return {one["Name"]: one for one in answer.json()["Members"]}


async def nomad_sees(name, **fields):
    async def has_fields():
        member = (await members_at_nomad()).get(name, {})
        return all(member.get(field) == value for field, value in fields.items())

    await eventually(has_fields, what=f"Nomad lists {name} with {fields}")


async def sees(cluster, name, status):
    await eventually(
        lambda: (member := cluster.member(name)) and member.status is status,
        what=f"{cluster.config.name} lists {name} as {status.name}",
    )


def let_ours_hear_only_nomad():
    not_nomad = Among(frozenset({IPS[NOMAD]}), all_but=True)
    members = Among(frozenset(IPS.values()) - {IPS[NOMAD]})
    replace_rules([Rule(source=not_nomad, target=members)], local=True)


async def test_a_pool_from_the_join_to_a_crash_on_either_side(nomad, ours):
    a, b, c = ours

    # Either side begins a join.
    await a.join([f"{IPS[NOMAD]}:{SERF_PORT}"])
    await b.join([f"{IPS[NOMAD]}:{SERF_PORT}"])
    await ask_nomad("PUT", f"/v1/agent/join?address={IPS['c.ours']}:{SERF_PORT}")
    for name in IPS:
        await nomad_sees(name, Status="alive")
        for member in ours:
            await sees(member, name, MemberStatus.ALIVE)
    assert a.member(NOMAD).tags == (await members_at_nomad())[NOMAD]["Tags"]

    tags = server_tags("a.ours") | {"stage": "live"}
    await a.set_tags(tags)
    await nomad_sees("a.ours", Tags=tags)

    await c.leave()
    await c.close()
    await nomad_sees("c.ours", Status="left")

    # Nomad relays an event and probes across a cut.
    payloads = []

    async def note(event):
        payloads.append(event.payload)

    b.on_event("deploy", note)
    let_ours_hear_only_nomad()
    await a.fire("deploy", b"v1")
    await eventually(lambda: payloads == [b"v1"], what="Nomad relays the event")
    await eventually(lambda: a.paths().get("b.ours") is Path.RELAYED, what="Nomad relays a probe")
    replace_rules([], local=True)

    await b.close()  # without a leave, as in a crash
    await nomad_sees("b.ours", Status="failed")
    await sees(a, "b.ours", MemberStatus.FAILED)

    await ask_nomad("PUT", "/v1/agent/force-leave?node=b.ours")
    await sees(a, "b.ours", MemberStatus.LEFT)

    await nomad.kill()
    await sees(a, NOMAD, MemberStatus.FAILED)
