"""Who may use the gossip keys over Serf's RPC."""

import pytest

from gossip.wire.keyring import encode_key
from simulations.peers import RpcError
from tests.support.local_users import as_stranger

pytestmark = [pytest.mark.slow, pytest.mark.both_loops]

KEY, OTHER = (encode_key(bytes([n]) * 32) for n in (1, 2))


async def test_another_user_is_refused_each_key_command_and_no_other(start_agent, monkeypatch):
    one = await start_agent(encrypt=KEY)
    async with one.client() as client:
        assert KEY in (await client.keys("list-keys"))["Keys"]
        as_stranger(monkeypatch)
        await client.request("auth", {"AuthKey": ""})  # matches the missing rpc_auth
        with pytest.raises(RpcError, match="with sudo"):
            await client.keys("list-keys")
        for command in ("install-key", "use-key", "remove-key"):
            with pytest.raises(RpcError, match="with sudo"):
                await client.keys(command, OTHER)
        assert await client.stats()
    assert len(one.agent.cluster.gossip_keys()) == 1


async def test_rpc_auth_opens_the_keys_to_any_user(start_agent, monkeypatch):
    as_stranger(monkeypatch)
    one = await start_agent(encrypt=KEY, rpc_auth="secret")
    async with one.client() as client:
        await client.request("auth", {"AuthKey": "secret"})
        assert KEY in (await client.keys("list-keys"))["Keys"]
