"""Events for other datacenters while a server does not answer. Handlers are the witnesses."""

import asyncio
import json
from contextlib import contextmanager

import pytest

from agent.cli import main
from agent.forward.post import Poster
from agent.forward.post_errors import UnreachedError
from tests.agent.released.machines import SERVER, new_machines
from tests.support.agents import eventually, running
from tests.support.firing import ID, fire, logged
from tests.support.forwarding import two_datacenters
from tests.support.handlers import handling

pytestmark = pytest.mark.slow


@contextmanager
def outage(agent, kind):
    """The servers that an agent asks refuse its connections, never answer, or have left."""

    real_post = Poster.post
    asked = "dc2" if agent.agent.config.server else "dc1"
    unanswering = {one.address for one in agent.agent.servers.of(asked)}

    async def post(poster, address, *args, **options):
        if address not in unanswering:
            return await real_post(poster, address, *args, **options)
        if kind == "down":
            raise UnreachedError("connection refused")
        return await asyncio.Event().wait()

    with pytest.MonkeyPatch.context() as patch:
        if kind == "left":
            patch.setattr(agent.agent.servers, "of", lambda _dc: [])
        else:
            patch.setattr(Poster, "post", post)
        yield


async def gossip(agent, *args):
    return await asyncio.to_thread(main, ["event", f"-http-addr=127.0.0.1:{agent.port}", *args])


@pytest.mark.parametrize(
    ("kind", "options"), [("down", "retain"), ("hung", "wait=3s"), ("left", "receipts=handled")]
)
async def test_with_an_id_the_own_datacenter_gets_it_and_a_retry_completes_it(
    kind, options, tmp_path
):
    here, there = tmp_path / "here", tmp_path / "there"
    async with (
        two_datacenters() as (client, _, _, far),
        handling(client, f"user:x=cat >>{here}"),
        handling(far, f"user:x=cat >>{there}"),
    ):
        with outage(client, kind):
            first = await fire(client, f"x?dc=*&id={ID}&{options}", b"v1", status=502, seconds=30)
        await eventually(here.exists)
        assert await logged(far) == []
        retry = await fire(client, f"x?dc=*&id={ID}&{options}&wait=20s", b"v1", seconds=30)
        await fire(client, "x?dc=*&receipts=handled&wait=20s", b"end", seconds=30)

    assert [(dc, one["ID"]) for dc, one in first["Datacenters"].items()] == [("dc1", ID), ("*", "")]
    assert "same ID" in first["Datacenters"]["*"]["Error"]
    assert not first.get("Receipts", {}).get("Complete")
    assert [one.get("AlreadyFired") for one in retry["Datacenters"].values()] == [True, None]
    assert {one.get("Retained", False) for one in retry["Datacenters"].values()} == {
        options == "retain"
    }
    assert here.read_text() == there.read_text() == "v1\nend\n"


@pytest.mark.virtual_time
@pytest.mark.parametrize("ident", ["", f"request-id={ID}"])
async def test_without_an_id_a_hung_server_means_that_nothing_is_fired(ident):
    async with two_datacenters() as (client, *_):
        with outage(client, "hung"):
            answer = await client.put(f"/v1/event/fire/x?dc=*&wait=1s&{ident}")

        assert (answer.status, "nothing was fired" in answer.text) == (500, True)
        assert await logged(client) == []


@pytest.mark.parametrize("options", ["retain&wait=300ms", "receipts=handled&wait=4s"])
def test_a_paused_server_does_not_hide_the_result_of_the_own_datacenter(options):
    with new_machines() as machines:
        machines.start("s1", **SERVER)
        machines.start("c1", join="s1")
        machines.wait(10)
        machines.pause("s1")

        status, body = machines.request("c1", "PUT", f"/v1/event/fire/x?dc=*&id={ID}&{options}")

    own = json.loads(body)["Datacenters"]["dc1"]
    assert (status, own["ID"], own["Error"]) == (502, ID, "")


async def test_a_token_that_cannot_be_resolved_fires_nothing():
    async with running(acl_datacenter="dc1", acl_default_policy="deny") as one:
        answer = await one.put(f"/v1/event/fire/x?dc=*&id={ID}")

        assert answer.status == 403
        assert one.agent.events.recent() == []


async def test_the_advice_of_the_command_completes_the_event(capsys):
    async with two_datacenters() as (client, _, two, _):
        with outage(client, "down"):
            assert await gossip(client, "-dc=*", "x") == 1
            assert "nothing was fired" in capsys.readouterr().err
            assert await logged(client) == []
            assert await gossip(client, "-dc=*", f"-id={ID}", "x") == 2
            out, err = capsys.readouterr()
        assert "dc1: fired\n*: error: " in out
        assert f"repeat this command with -id={ID}." in err

        assert await gossip(client, "-dc=*", f"-id={ID}", "x") == 0
        assert "dc1: already fired\ndc2: fired" in capsys.readouterr().out
        assert [len(await logged(one)) for one in (client, two)] == [1, 1]


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("query", "seconds"),
    [("wait=1s", 1), (f"wait=1s&id={ID}", 1), ("wait=1s&receipts", 3), ("wait=5m", 10), ("", 10)],
)
async def test_the_wait_bounds_a_fire_at_one_other_datacenter(query, seconds):
    clock = asyncio.get_running_loop().time
    async with two_datacenters() as (client, one, *_):
        began = clock()
        with outage(one, "hung"):
            answer = await client.ask("PUT", f"/v1/event/fire/x?dc=dc2&{query}", seconds=60)

        assert clock() - began == pytest.approx(seconds, abs=0.3)
        assert (answer.status, answer.text.count("may have been fired")) == (500, 1)


@pytest.mark.virtual_time
async def test_another_datacenter_still_has_the_whole_wait_for_its_receipts():
    clock = asyncio.get_running_loop().time
    async with two_datacenters() as (client, _, _, far):
        await far.agent.cluster.close()
        began = clock()
        answer = await fire(client, "x?dc=dc2&receipts&wait=100ms")

        assert clock() - began >= 0.1
        assert not answer["Receipts"]["Complete"]
