"""Key changes in one pool with this release, the previous one, Serf and Consul."""

import json
import sys
from contextlib import AsyncExitStack

import pytest

from gossip.driver.keyring_file import write_keyring
from gossip.wire.keyring import decode_key, encode_key
from simulations.local.agent import our_agent
from simulations.local.wait import eventually
from tests.interop.test_consul_keyring import NEW, OLD, run

pytestmark = [pytest.mark.interop, pytest.mark.timeout(300)]

WITHIN = 60
KEYRING = [sys.executable, "-m", "agent", "keyring"]


@pytest.fixture
async def start_agent(ports, tmp_path):
    async with AsyncExitStack() as stack:

        async def start(name, **settings):
            flags = [f"-encrypt={OLD}"]
            agent = our_agent(
                name, ports=ports, folder=tmp_path / name, arguments=flags, fork=True, **settings
            )
            stack.push_async_callback(agent.process.close)
            await agent.restart(WITHIN)
            return agent

        yield start


async def meet(agent, others):
    async def is_whole():
        return len(await agent.alive()) == len(others) + 1

    await agent.join([other.gossip for other in others])
    await eventually(is_whole, within=WITHIN)


async def test_all_four_are_rotated(
    start_agent, previous_release, start_serf, start_consul, tmp_path
):
    write_keyring(tmp_path / "serf.keyring", [decode_key(OLD)])
    tags = {"dc": "dc1", "role": "node"}  # Consul admits no member without them
    serf = await start_serf("serf", keyring=tmp_path / "serf.keyring", tags=tags)
    consul = await start_consul("consul", server=False, encrypt=OLD)
    old = await start_agent("old", server=False, command=previous_release)
    new = await start_agent("new", server=False)
    await meet(new, [serf, consul, old])

    code, out, err = await run(KEYRING, new.url, "-rotate", NEW)

    assert code == 0, out + err
    files = [path for path in tmp_path.rglob("*.keyring") if path.name != "remote.keyring"]
    assert [json.loads(path.read_text()) for path in files] == [[NEW]] * 4
    assert await new.alive() == {"serf", "consul", "old", "new"}


async def test_use_and_remove_do_not_make_serf_list_its_many_keys(
    start_agent, start_serf, tmp_path
):
    """Serf before 0.9.8 crashes if its answer has to be truncated."""
    spares = [bytes([number]) * 32 for number in range(25)]
    write_keyring(tmp_path / "serf.keyring", [decode_key(OLD), *spares])
    serf = await start_serf("serf", keyring=tmp_path / "serf.keyring")
    new = await start_agent("new", server=False)
    await meet(new, [serf])

    for step in (f"-install={NEW}", f"-use={NEW}", f"-remove={OLD}"):
        code, out, err = await run(KEYRING, new.url, step)
        assert code == 0, out + err

    kept = json.loads((tmp_path / "serf.keyring").read_text())
    assert kept == [NEW, *map(encode_key, spares)]
