"""Events for a datacenter whose servers are dead or paused, and still listed as alive."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from tests.support.forwarding import join_wan, server

pytestmark = [
    pytest.mark.slow,
    pytest.mark.virtual_time,
    pytest.mark.usefixtures("no_sync"),
]

FIRE = "/v1/event/fire/failover?dc=west"
SLOW_PROBES = {"probe_interval": 1000, "probe_timeout": 1}


@asynccontextmanager
async def east_and_west(size, monkeypatch):
    """Yield east's server and those of west, each on a machine. East tries them in this order."""
    monkeypatch.setattr("random.shuffle", lambda servers: servers.sort(key=lambda one: one.name))
    loop = asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        east = await stack.enter_async_context(server("east", "east", pool=SLOW_PROBES))
        west = []
        for name in (f"west{number}" for number in range(size)):
            machine = loop.machine_called(name)
            with loop.on_machine(machine):
                starting = server(name, "west", bind_addr=machine.ip, pool=SLOW_PROBES)
                west.append(await stack.enter_async_context(starting))
            await join_wan(east, west[-1])
        yield east, west


def machine_of(agent):
    return asyncio.get_running_loop().machine_called(agent.name)


def cut_off(servers):
    asyncio.get_running_loop().network.partition("dead", [[one.name for one in servers]])


def fired(servers):
    return [one.name for one in servers for _ in one.agent.events.recent()]


@pytest.mark.parametrize("size", [5, 3, 7])
async def test_one_timeout_finds_the_last_live_server(size, monkeypatch):
    async with east_and_west(size, monkeypatch) as (east, west):
        cut_off(west[:-1])

        answer = await east.ask("PUT", FIRE, seconds=4.5)

        assert answer.status == 200
        assert fired(west) == [west[-1].name]


@pytest.mark.parametrize("size", [1, 2, 3, 5])
async def test_without_a_live_server_the_error_says_that_nothing_was_sent(size, monkeypatch):
    async with east_and_west(size, monkeypatch) as (east, west):
        cut_off(west)

        answer = await east.ask("PUT", FIRE, seconds=3 * min(size, 3) + 0.1)

        assert answer.status == 500
        assert answer.text.startswith("rpc error getting client: failed to get conn: ")
        assert answer.text.endswith(": connect: timed out")


async def test_an_event_that_a_paused_server_holds_goes_to_no_other(monkeypatch):
    async with east_and_west(4, monkeypatch) as (east, west):
        cut_off(west[:1])
        machine_of(west[1]).pause()

        answer = await east.ask("PUT", FIRE, seconds=11)
        machine_of(west[1]).resume()

        assert answer.text.endswith("the event may have been fired")
        assert fired(west[2:]) == []


async def test_the_error_gives_the_reason_of_the_server_that_it_names(monkeypatch):
    async with east_and_west(4, monkeypatch) as (east, west):
        port = west[0].server_port
        cut_off(west[1:])
        await machine_of(west[0]).kill()

        answer = await east.ask("PUT", FIRE, seconds=3.1)

        assert answer.text.endswith(f"{machine_of(west[0]).ip}:{port}: connect: connection refused")
