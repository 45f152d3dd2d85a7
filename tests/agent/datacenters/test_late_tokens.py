"""A late event has the rights of its request, with real processes and tokens that travel over TLS."""

import json
from contextlib import AsyncExitStack

import pytest

from gossip.wire.keyring import encode_key
from simulations.local.agent import our_agent
from simulations.local.http_requests import request
from simulations.local.wait import eventually
from tests.support.tls import Certificates

pytestmark = pytest.mark.slow

MASTER = "master-token"
WITHIN = 60


def server(site, certificates, ports, folder, *flags):
    """The agent's own token may do everything."""
    tls = certificates.server(site)
    settings = {
        "encrypt": encode_key(b"k" * 32),
        "acl_datacenter": "east",
        "acl_default_policy": "deny",
        "acl_master_token": MASTER,
        "acl_token": MASTER,
        "verify_server_hostname": True,
        **{name: getattr(tls, name) for name in ("ca_file", "cert_file", "key_file")},
    }
    path = folder / f"{site}.json"
    path.write_text(json.dumps(settings))
    path.chmod(0o600)
    arguments = [f"-datacenter={site}", f"-config-file={path}", *flags]
    return our_agent(
        site, ports=ports, folder=folder / site, server=True, arguments=arguments, fork=True
    )


async def test_a_revoked_token_deploys_nothing_later_and_a_valid_one_does(ports, tmp_path):
    certificates = Certificates(tmp_path)
    east = server("east", certificates, ports, tmp_path)
    west = server("west", certificates, ports, tmp_path, "-retry-join-wan={}:{}".format(*east.wan))

    async def reaches_west():
        return (
            await request(east.http, "GET", "/v1/event/retained?dc=west", check=False)
        ).status == 200

    async def states():
        events = (await east.call("GET", "/v1/event/retained")).json()["Events"]
        return {one["Name"]: one["Datacenters"]["west"] for one in events}

    async def has_ended():
        return all(one["State"] != "owed" for one in (await states()).values())

    async with AsyncExitStack() as stack:
        for one in (east, west):
            stack.push_async_callback(one.process.close)
            await one.restart(WITHIN)
        await eventually(reaches_west, within=WITHIN)
        tokens = {}
        for name in ("kept", "revoked"):
            rules = json.dumps({"Rules": f'event "{name}" {{ policy = "write" }}'}).encode()
            tokens[name] = (await east.call("PUT", "/v1/acl/create", rules)).json()["ID"]
        await west.process.kill()
        for name, token in tokens.items():
            target = f"/v1/event/fire/{name}?dc=*&retain&token={token}"
            answer = await request(east.http, "PUT", target, b"v2", check=False)
            assert (answer.status, answer.json()["Datacenters"]["west"]["Owed"]) == (502, True)
        await east.call("PUT", f"/v1/acl/destroy/{tokens['revoked']}")

        await west.restart(WITHIN)

        await eventually(has_ended, within=2 * WITHIN)
        found = await states()
        fired = (await west.call("GET", "/v1/event/list")).json()
    assert [one["Name"] for one in fired] == ["kept"]
    assert found["kept"]["State"] == "fired"
    assert found["revoked"] == {
        "State": "skipped",
        "Reason": "the request's token is refused: ACL not found",
    }
    stored = [path.read_bytes() for path in (tmp_path / "east").rglob("events/*") if path.is_file()]
    assert stored
    assert not any(token.encode() in data for token in tokens.values() for data in stored)
