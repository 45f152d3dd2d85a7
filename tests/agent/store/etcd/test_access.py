"""Addresses, passwords, TLS and Unix sockets."""

import pytest

from agent.store.etcd.address import parse_members
from agent.store.etcd.client import span
from gossip.errors import ConfigError
from simulations.local.ports import Ports
from simulations.local.scratch import ScratchFolder
from tests.support.agents import eventually
from tests.support.etcd import etcd_cluster, opened, put
from tests.support.tls import Certificates

LOGIN = {"user": "gossip", "password": "s3cret"}


async def refusal(url, **settings):
    with pytest.raises(ConfigError) as caught:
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


async def test_a_store_connects_through_a_unix_socket():
    with ScratchFolder("etcd-") as folder:
        async with etcd_cluster(folder, sockets=True) as etcd, opened(etcd.url()) as store:
            assert (await store.write(put("k"))).index == 2


async def test_a_user_logs_in_again_and_mistakes_name_the_setting(tmp_path, caplog):
    async with etcd_cluster(tmp_path, 1, "--bcrypt-cost=4") as etcd:
        (member,), url = etcd.members, etcd.url()
        for name in ("root", "gossip"):
            await member.call("auth/user/add", {"name": name, "password": "s3cret"})
            await member.call("auth/role/add", {"name": name})
            await member.call("auth/user/grant", {"user": name, "role": name})
        await member.call(
            "auth/role/grant",
            {"name": "gossip", "perm": span(b"gossip/dc1/") | {"permType": "READWRITE"}},
        )
        await member.call("auth/enable")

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
