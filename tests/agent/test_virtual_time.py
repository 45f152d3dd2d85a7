"""The marker `virtual_time` runs whole agents, with their files, on a simulated clock and network."""

import asyncio
import socket
import threading
import time

import pytest

from agent.store.copies import INTERVAL
from tests.support.agents import eventually, running
from tests.support.forwarding import join

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


async def test_a_server_expires_a_session_and_copies_its_catalog(leader):
    started = time.monotonic()
    async with running("web") as web:
        await join(web, leader)
        await web.put("/v1/agent/service/register", b'{"Name": "db"}')
        await eventually(lambda: leader.store.catalog.instances("db"))
        await eventually(lambda: leader.store.catalog.check("web", "serfHealth"))
        session = (await web.put("/v1/session/create", b'{"TTL": "10s"}')).json["ID"]
        created = time.monotonic()
        assert (await web.put(f"/v1/kv/lock?acquire={session}")).json

        await eventually(lambda: not leader.store.keys.get("lock").session, within=30)
        assert time.monotonic() - created == pytest.approx(20, abs=0.05)  # twice the TTL

    await asyncio.sleep(started + INTERVAL + 0.1 - time.monotonic())
    assert leader.store.engine.copies.copied >= leader.store.keys.get("lock").modify_index


async def test_a_real_socket_is_refused(one):
    with socket.socket() as real, pytest.raises(OSError, match="is simulated"):
        real.connect(("127.0.0.1", one.port))


async def test_a_real_thread_is_refused():
    with pytest.raises(pytest.fail.Exception, match="would not wait for the thread"):
        threading.Thread().start()
