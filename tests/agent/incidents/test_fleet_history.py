"""What the histories of a simulated fleet say about a lone start, and about an impaired member."""

import asyncio
from base64 import b64encode
from random import Random

import pytest

from agent.monitoring.incidents.listing import listed
from simulations.virtual.wires import Wires
from tests.agent.incidents import faults
from tests.agent.incidents.plan import Fault, Kind, Plan

pytestmark = pytest.mark.slow


@pytest.fixture
def play(monkeypatch):
    """Return a function that runs `story(fleet)` in virtual time, in place of a fault."""

    def run(story, size, *, expects_back=False):
        monkeypatch.setattr(faults, "make_fault", lambda fleet, *_: story(fleet))
        names = tuple(f"m{number}" for number in range(size))
        plan = Plan(1, names, (Fault(Kind.LOSS, (), 0),), expects_back=expects_back)
        assert faults.run(plan).errors == []

    return run


def current(fleet, name):
    return [(one.kind, *one.members) for one in fleet.monitor(name).incidents.current()]


async def impaired(fleet, name):
    entries = await listed(fleet.monitor(name).incidents, 0, None)
    return [one for one in entries if one.kind == "impaired"]


def drop_datagrams(patch, fleet, name, share):
    """Drop a share of the datagrams that are sent to one member."""
    send = Wires.send
    dice = Random(1)

    def lossy(self, sock, data, address):
        if address[0] != fleet.loop.machines[name].ip or dice.random() >= share:
            send(self, sock, data, address)

    patch.setattr(Wires, "send", lossy)


@pytest.mark.parametrize("expects_back", [False, True])
def test_an_agent_with_a_wrong_key_reports_only_itself_at_each_start(play, expects_back):
    async def story(fleet):
        stop = fleet.stop if expects_back else fleet.kill
        for name in reversed(fleet.running):
            await stop(name)
        fleet.settings["encrypt"] = b64encode(bytes(16)).decode()
        fleet.own_settings["m2"]["encrypt"] = ""
        await fleet.start("m0")
        await fleet.start("m1")
        for _ in range(2):
            await fleet.start("m2")
            await asyncio.sleep(90)
            assert current(fleet, "m2") == [("partition", "m2")]
            await stop("m2")
        assert {(one.state, *one.members) for one in fleet.inbox} == {("open", "m2")}

    play(story, 3, expects_back=expects_back)


@pytest.mark.parametrize(("expects_back", "kind"), [(False, "failed"), (True, "missing")])
def test_the_first_to_boot_reports_the_rest_once_it_has_company(play, expects_back, kind):
    async def story(fleet):
        for name in fleet.running:
            await (fleet.stop if expects_back else fleet.kill)(name)
        await fleet.start("m0")
        await asyncio.sleep(90)
        assert current(fleet, "m0") == [("partition", "m0")]
        await fleet.start("m1")
        await asyncio.sleep(70)
        assert current(fleet, "m0") == [(kind, "m2")]
        assert [one.text for one in fleet.inbox if "shut down" in one.text] == []

    play(story, 3, expects_back=expects_back)


def test_a_member_that_loses_most_incoming_packets_is_recorded(play, monkeypatch):
    async def story(fleet):
        dice = Random(1)
        fleet.loop.network.cut("loss", lambda _, to: to.name == "m3" and dice.random() < 0.8)
        await asyncio.sleep(75)
        fleet.loop.network.mend("loss")
        await asyncio.sleep(340)
        [entry] = await impaired(fleet, "m0")
        assert entry.members == ("m3",)
        assert entry.end - entry.start >= 60
        assert "impaired" not in {one.kind for one in fleet.inbox}

    play(story, 7)


@pytest.mark.parametrize(("seconds", "count"), [(45, 0), (100, 1)])
def test_a_minute_without_udp_is_recorded_and_outlasts_a_restart(play, monkeypatch, seconds, count):
    async def story(fleet):
        with monkeypatch.context() as patch:
            drop_datagrams(patch, fleet, "m2", 1)
            await asyncio.sleep(seconds)
        await fleet.stop("m0")
        stopped_at = fleet.monitor("m1").incidents.now()
        await asyncio.sleep(40)
        await fleet.start("m0")
        for name, latest in ("m0", stopped_at), ("m1", stopped_at + 40):
            found = [(one.members, one.end <= latest) for one in await impaired(fleet, name)]
            assert found == [(("m2",), True)] * count
        assert fleet.inbox == []

    play(story, 3)
