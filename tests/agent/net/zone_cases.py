"""Checks of link-local addresses on a machine with two links. Run by test_dial.py."""

import asyncio
import socket

import pytest

from agent.check_runners.tcp import connect
from agent.net.dial import Dialer
from agent.net.http_client import Request, send
from agent.net.names import Names
from tests.support.own_network import ip

ADDRESSES = {"lan0": "fe80::a0", "lan1": "fe80::a1"}


@pytest.fixture(scope="module", autouse=True)
def _separate_links():
    for link, address in ADDRESSES.items():
        ip(
            f"link add {link} type veth peer name far-{link}",
            f"link set {link} up",
            f"link set far-{link} up",
            f"addr add {address}/64 dev {link} nodad",
        )


@pytest.fixture(params=ADDRESSES)
def service(request):
    """The host, with its zone, and the port of a listening socket."""
    link, address = request.param, ADDRESSES[request.param]
    local = (address, 0, 0, socket.if_nametoindex(link))
    with socket.create_server(local, family=socket.AF_INET6) as sock:
        yield f"{address}%{link}", sock.getsockname()[1]


async def test_an_address_is_reached_in_its_zone(service):
    host, port = service

    result = await connect(f"[{host}]:{port}", 5, Dialer(Names()))

    assert result.status == "passing", result.output


async def test_one_of_several_addresses_of_a_name_is_reached_in_its_zone(service):
    host, port = service

    class TwoAddresses(Names):
        async def resolve(self, _name, port):
            return await super().resolve("::1", port) + await super().resolve(host, port)

    result = await connect(f"printer:{port}", 5, Dialer(TwoAddresses()))

    assert result.status == "passing", result.output


@pytest.mark.parametrize("zone", ["%{name}", "%{index}", "%25{name}", "%25{index}"])
async def test_a_url_may_escape_the_percent_sign_before_its_zone(zone):
    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.close()

    index = socket.if_nametoindex("lan1")
    sock = socket.create_server((ADDRESSES["lan1"], 0, 0, index), family=socket.AF_INET6)
    host = ADDRESSES["lan1"] + zone.format(name="lan1", index=index)
    request = Request(f"http://[{host}]:{sock.getsockname()[1]}/")

    async with (
        await asyncio.start_server(answer, sock=sock),
        send(Dialer(Names()), request) as response,
    ):
        assert response.status == 204
