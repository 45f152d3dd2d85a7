"""Addresses, passwords, TLS and Unix sockets."""

import asyncio
import os
import re

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from agent.config.etcd import EtcdSettings, parse_members
from agent.store.etcd.client import EtcdClient, EtcdError, span
from agent.store.etcd.upkeep import QUOTA
from gossip.errors import ConfigError
from simulations.local.ports import Ports
from simulations.local.scratch import ScratchFolder
from tests.support.agents import eventually
from tests.support.etcd import etcd_cluster, fill_to, leading, opened, put, swap_disk
from tests.support.tls import Certificates

LOGIN = {"user": "gossip", "password": "s3cret"}


async def enable_auth(etcd):
    """Create root, and the user that the documentation describes."""
    (member,) = etcd.members
    for name in ("root", "gossip"):
        await member.call("auth/user/add", {"name": name, "password": "s3cret"})
        await member.call("auth/role/add", {"name": name})
        await member.call("auth/user/grant", {"user": name, "role": name})
    await member.call(
        "auth/role/grant",
        {"name": "gossip", "perm": span(b"gossip/dc1/") | {"permType": "READWRITE"}},
    )
    await member.call("auth/enable")


async def refusal(url, **settings):
    """Wait long for etcd's first answer: if it is late, the store starts in an outage instead."""
    with pytest.MonkeyPatch.context() as patch, pytest.raises(ConfigError) as caught:  # noqa: PT012
        for name in ("MIN_TIMEOUT", "SETUP_TIMEOUT", "OUTAGE"):
            patch.setattr(f"agent.store.etcd.client.{name}", 60.0)
        async with opened(url, **settings):
            pass
    assert "s3cret" not in str(caught.value)
    return str(caught.value)


@pytest.mark.parametrize(
    ("url", "members"),
    [
        ("etcd://a, [::1]:7/,", ["http://a:2379", "http://[::1]:7"]),
        ("ETCDS://a:1,ETCDS://b:2", ["https://a:1", "https://b:2"]),
        ("etcd+unix:///a/client.sock:0,/b", ["/a/client.sock:0", "/b"]),
    ],
)
def test_members_are_parsed(url, members):
    assert parse_members(url) == members


@pytest.mark.parametrize(
    "url", ["a:1", "etcd://", "etcd://u:s3cret@a", "etcd://a:x", "etcd://a/path", "etcd+unix://a"]
)
async def test_a_malformed_url_is_refused(url):
    assert await refusal(url)


@pytest.mark.system
async def test_a_store_connects_through_a_unix_socket():
    with ScratchFolder("etcd-") as folder:
        async with etcd_cluster(folder, sockets=True) as etcd, opened(etcd.url()) as store:
            assert (await store.write(put("k"))).index == 2
            client = store.engine.client
            assert (await client.metrics(client.members[0], 30))[QUOTA] == 2**31


@pytest.mark.system
async def test_a_user_logs_in_again_and_mistakes_name_the_setting(tmp_path, caplog):
    async with etcd_cluster(tmp_path, 1, "--bcrypt-cost=4") as etcd:
        url = etcd.url()
        await enable_auth(etcd)

        assert "set store_user" in await refusal(url)
        assert "store_password" in await refusal(url, user="gossip", password="s3cret!")
        assert "needs readwrite" in await refusal(url, datacenter="dc2", **LOGIN)
        async with (
            opened(url, **LOGIN) as store,
            opened(url, user="root", password="s3cret") as root,
        ):
            change = root.engine.client.call
            await change(
                "auth/user/changepw", {"name": "gossip", "password": "s3cret"}
            )  # expires its tokens
            assert (await store.write(put("k"))).index == 2
            await change("auth/user/changepw", {"name": "gossip", "password": "other"})
            await eventually(lambda: "store_password" in caplog.text)
    assert "s3cret" not in caplog.text


@pytest.mark.system
async def test_the_documented_user_sees_health_and_compacts_or_is_warned(
    tmp_path, caplog, monkeypatch
):
    monkeypatch.setattr("agent.store.etcd.upkeep.COMPACT_INTERVAL", 0.05)
    async with etcd_cluster(
        tmp_path, 1, "--bcrypt-cost=4", "--quota-backend-bytes=4000000"
    ) as etcd:
        version = (await etcd.members[0].call("maintenance/status"))["version"]
        major, minor, patch = map(int, re.findall(r"\d+", version)[:3])
        needs_root = patch >= {(3, 4): 42, (3, 5): 28, (3, 6): 9}.get((major, minor), 0)
        await enable_auth(etcd)
        async with opened(etcd.url(), **LOGIN) as store, leading(store):
            await store.write(put("k"))

            async def is_compacted():
                try:
                    await store.engine.client.call(
                        "kv/range", span(b"gossip/dc1/") | {"revision": 2}
                    )
                except EtcdError as error:
                    return "compacted" in str(error)

            async def has_tried():
                await store.write(put("k", os.urandom(8)))  # an idle etcd is not asked again
                return "cannot compact" in caplog.text if needs_root else await is_compacted()

            await eventually(lambda: "store_user may not see whether another" in caplog.text)
            assert not await is_compacted()
            caplog.clear()
            async with opened(etcd.url(), user="root", password="s3cret") as root:
                await fill_to(root, 2_200_000)
            await eventually(has_tried, every=0.05)
            (member,), spare = await store.engine.inspect()
            assert (member.problem, spare) == ("", 0)
            assert caplog.text.count("etcd is half full") == 1
            assert caplog.text.count("--auto-compaction-retention") == 1 + needs_root
            await etcd.members[0].process.kill()
            (member,), spare = await store.engine.inspect()
            assert (bool(member.problem), spare) == (True, -1)


@pytest.mark.system
async def test_a_member_without_the_gateway_is_skipped_or_stops_the_start(tmp_path, etcd):
    async with etcd_cluster(tmp_path / "other", 1) as other:
        (member,) = other.members
        await member.process.kill()
        member.process.command.append("--enable-grpc-gateway=false")
        await member.process.start()

        async def answers_404():
            client = EtcdClient(EtcdSettings(other.url()))
            with pytest.raises(EtcdError) as caught:
                await client.call("kv/range", {}, within=0)
            await client.close()
            return "404 page not found" in str(caught.value)

        await eventually(answers_404)
        assert "enable-grpc-gateway: true" in await refusal(other.url())
        async with opened(f"{other.url()},{etcd.members[0].address}") as store:
            assert (await store.write(put("k"))).index == 2


async def test_a_foreign_response_is_quoted_without_the_password(caplog):
    async def echo(request):
        return web.Response(status=502, text=f"bad\ngateway {await request.text()}")

    async with (
        RawTestServer(echo) as proxy,
        opened(f"etcd://127.0.0.1:{proxy.port}", reachable=False, **LOGIN),
    ):
        assert "answers 502 'bad" in caplog.text
    assert "s3cret" not in caplog.text


@pytest.mark.system
async def test_a_refused_lease_is_logged(a, caplog):
    call = a.engine.client.call
    a.engine.client.call = lambda path, body, **options: call(
        path, {"TTL": 2**62} if path == "lease/grant" else body, **options
    )
    running = asyncio.create_task(a.engine.election.run(lambda: None, lambda: True))
    await eventually(lambda: "keeps this server from the election" in caplog.text)
    running.cancel()


@pytest.mark.system
@pytest.mark.parametrize("mutual", [False, True])
async def test_tls_is_verified_in_both_directions(tmp_path, mutual):
    certificates = Certificates(tmp_path)
    own = certificates.server()
    files = {"ca_file": own.ca_file} | (
        {"cert_file": own.cert_file, "key_file": own.key_file} if mutual else {}
    )
    arguments = [
        f"--cert-file={own.cert_file}",
        f"--key-file={own.key_file}",
        *([f"--trusted-ca-file={own.ca_file}", "--client-cert-auth"] * mutual),
    ]
    with Ports() as ports:
        etcd, address = etcd_cluster(tmp_path, 1, *arguments), f"127.0.0.1:{ports.take()}"
        etcd.members[0].process.command.append(
            f"--listen-client-urls=https://{address},http://{etcd.members[0].address}"
        )
        async with etcd, opened(url := f"etcds://{address}", **files) as store:
            await eventually(lambda: not store.engine.barrier.is_down)
            assert (await store.write(put("k"))).index == 2
            assert "store_ca_file" in await refusal(
                url, **files | {"ca_file": str(certificates.path("other"))}
            )
            if mutual:
                assert "store_cert_file" in await refusal(url, ca_file=own.ca_file)
                await enable_auth(etcd)
                assert "without a common name" in await refusal(url, **files, **LOGIN)


@pytest.mark.system
async def test_an_etcd_without_users_may_have_lost_its_disk(etcd):
    text = await refusal(etcd.url(), **LOGIN)
    assert text.index("disk is not mounted") < text.index("auth enable")


@pytest.mark.system
async def test_a_running_server_names_the_lost_disk_too(etcd, caplog):
    await enable_auth(etcd)
    async with opened(etcd.url(), **LOGIN) as store:
        await store.write(put("k"))

        await swap_disk(etcd, keep_as="disk")

        await eventually(lambda: "disk is not mounted" in caplog.text, within=40)
