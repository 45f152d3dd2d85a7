"""SRV records from a name server on this machine. Its port 53 needs a network of its own."""

import asyncio

import dns.rcode
import pytest

from gossip.system.discovery import srv
from tests.gossip.system.test_discovery import SERVICE, NameServer, look_up


@pytest.mark.parametrize("lines", ["", "nameserver ns.test\n", "# nameserver 127.0.0.2\n"])
async def test_without_a_name_server_this_machine_is_asked(lines, monkeypatch, tmp_path):
    monkeypatch.setattr(srv, "RESOLV_CONF", tmp_path / "resolv.conf")
    srv.RESOLV_CONF.write_text(f"{lines}search test")
    loop = asyncio.get_running_loop()
    transport, server = await loop.create_datagram_endpoint(NameServer, ("127.0.0.1", 53))
    server.records = ["0 0 1 a.test."]
    try:
        assert await look_up("dnssrv+_gossip._tcp.pool") == ([("127.0.0.1", 1)], "")
    finally:
        transport.close()
        await asyncio.sleep(0)  # the port is free after one turn of the loop


async def test_a_listed_name_server_has_no_fallback(monkeypatch, tmp_path):
    monkeypatch.setattr(srv, "RESOLV_CONF", tmp_path / "resolv.conf")
    srv.RESOLV_CONF.write_text("nameserver 127.0.0.2\n")
    loop = asyncio.get_running_loop()
    local, server = await loop.create_datagram_endpoint(NameServer, ("127.0.0.1", 53))
    listed, failing = await loop.create_datagram_endpoint(NameServer, ("127.0.0.2", 53))
    server.records = ["0 0 1 a.test."]
    failing.code = dns.rcode.SERVFAIL
    try:
        assert "SERVFAIL" in (await look_up(f"dnssrv+{SERVICE}")).error
    finally:
        local.close()
        listed.close()
