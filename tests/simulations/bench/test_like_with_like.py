"""A comparison gives our members the format of the peer, and the files of our agents."""

import asyncio
from dataclasses import replace

import pytest

from simulations.bench import library_member, peers
from simulations.bench.installation import installed
from simulations.bench.lab import Lab
from simulations.bench.page.parts import PARTS
from simulations.peers.rpc import SerfRpc
from tests import ROOT
from tests.support.prerequisites import require_previous_release

LAB = Lab(1, seconds=0.1, trials=1, say=print, traffic=None)


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ("-systems serf,agent", "serf"),
        ("-systems consul,agent", "consul"),
        ("-systems agent", "serf"),
        ("-systems agent -event-format consul", "consul"),
    ],
)
def test_the_format_is_that_of_the_peer(arguments, expected):
    assert peers.parse(arguments.split()).event_format == expected


def test_the_pool_that_ages_beside_consul_names_its_format():
    """Each system of this part runs alone, so the agent's run cannot see its peer."""
    assert "-event-format consul" in PARTS["aged"].command


@pytest.mark.parametrize(
    ("serf_format", "on_the_wire"), [(True, "deploy"), (False, "consul:event:deploy")]
)
async def test_an_agent_fires_in_the_format_of_the_lab(serf_format, on_the_wire, ports):
    port, seen = ports.take(), []
    lab = replace(LAB, serf_format=serf_format, arguments=[f"-rpc-addr=127.0.0.1:{port}"])
    async with lab.pool("agent", joined=False) as pool:
        rpc = SerfRpc(("127.0.0.1", port))
        await rpc.connect()
        try:
            await rpc.subscribe("stream", {"Type": "user"}, lambda one: seen.append(one["Name"]))
            await pool.agents[0].fire("deploy", b"v2")
            await pool.until(lambda: bool(seen), 30)
        finally:
            await rpc.close()

    assert seen == [on_the_wire]


async def test_the_rpc_observes_an_event_in_consuls_format():
    async with replace(LAB, serf_format=False, by_rpc=True).pool("agent", joined=False) as pool:
        (seconds,) = await pool.spread(pool.agents[0], "deploy", pool.agents, 30)

    assert seconds < float("inf")


@pytest.mark.parametrize("system", ["node", pytest.param("release-node", marks=pytest.mark.system)])
async def test_a_library_member_stores_its_events(system, monkeypatch, tmp_path_factory):
    if system == "release-node":
        require_previous_release(tmp_path_factory)
        monkeypatch.chdir(ROOT)
    monkeypatch.setattr("compileall.compile_dir", lambda *_, **__: True)
    with installed(peers.parse(["-systems", system])) as release:
        async with replace(LAB, release=release).pool(system, joined=False) as pool:
            (member,) = pool.agents
            log = member.process.log.parent / member.name / "events"

            await member.fire("deploy", b"stored")

            assert await pool.until(lambda: log.exists() and b"stored" in log.read_bytes(), 30)


async def test_the_fires_of_a_library_member_overlap_and_end_before_a_leave():
    lines, steps = ["fire a 00", "fire b 00", "leave"], []

    class Member:
        async def fire(self, name, _payload, **_options):
            steps.append(f"send {name}")
            await asyncio.sleep(0)
            steps.append(f"store {name}")

        async def leave(self):
            steps.append("leave")

    async def next_line():
        return lines.pop(0)

    await library_member.serve(Member(), next_line, library_member.Output())

    assert steps == ["send a", "send b", "store a", "store b", "leave"]


def test_the_library_of_an_installation_cannot_be_measured(capsys):
    with pytest.raises(SystemExit):
        peers.parse(["-systems", "release-node", "-release", "/opt/old/bin/gossip"])

    assert "needs a commit" in capsys.readouterr().err
