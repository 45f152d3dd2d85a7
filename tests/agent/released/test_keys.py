"""Servers whose LAN and WAN pools have different keys on purpose."""

import json

import pytest

from gossip.wire.keyring import encode_key
from tests.agent.released.machines import SERVER

pytestmark = pytest.mark.slow

KEY = encode_key(b"k" * 32)
OTHER_KEY = encode_key(b"o" * 32)
THIRD_KEY = encode_key(b"t" * 32)
PLAIN_ON_PURPOSE = {"encrypt_verify_incoming": False}
"""Since 0.9.9, the first start after the deletion of a keyring needs this."""
EAST = SERVER | {"datacenter": "east"}
WEST = SERVER | {"datacenter": "west"}


def copy_keyring_of_serf(machines, name, key):
    folder = machines.data_dir(name) / "serf"
    folder.mkdir(mode=0o700, exist_ok=True)
    (folder / "local.keyring").touch(mode=0o600)
    (folder / "local.keyring").write_text(json.dumps([key]))


def assert_sites_federate(machines):
    machines.gossip("west", f"join -wan {machines.ip('east')}")
    machines.until(lambda: machines.get("east", "/v1/catalog/datacenters") == ["east", "west"])
    machines.until(lambda: machines.get("west", "/v1/catalog/datacenters") == ["west", "east"])


def test_deleting_only_the_lan_keyring_turns_encryption_off_there(machines):
    """An operator removes ``encrypt`` and ``local.keyring``, and overlooks the unused WAN's file.

    The LAN pool must not get its key back from that file: clients without a key join.
    """
    machines.start("server", **SERVER, encrypt=KEY)
    machines.stop("server")
    (machines.data_dir("server") / "serf/local.keyring").unlink()
    assert (machines.data_dir("server") / "serf/remote.keyring").exists()
    machines.start("server", **SERVER, **PLAIN_ON_PURPOSE)
    machines.stop("server")
    machines.start("server", **SERVER)
    machines.start("client")

    machines.gossip("client", f"join {machines.ip('server')}")

    assert machines.members("client") == {"server": "alive", "client": "alive"}


def test_deleting_the_wan_keyring_lets_a_site_federate_with_a_plain_one(machines):
    """An encrypted site is to join one without a key, over a private link.

    Its operator removes ``encrypt`` and ``remote.keyring``. Only the LAN pool keeps the key.
    """
    machines.start("east", **EAST)
    machines.start("west", **WEST, encrypt=KEY)
    machines.stop("west")
    (machines.data_dir("west") / "serf/remote.keyring").unlink()
    machines.start("west", **WEST, **PLAIN_ON_PURPOSE)
    machines.stop("west")

    machines.start("west", **WEST)

    assert_sites_federate(machines)
    machines.start("client", join="west", datacenter="west", encrypt=KEY)


def test_a_new_site_with_a_keyring_of_serf_federates_with_the_first(machines):
    """The first site came from Serf, whose keyring file encrypts its LAN. Its WAN pool is plain.

    A new site gets that file before its first start. Its WAN pool must be plain too.
    """
    machines.start("east", **EAST)  # so its WAN pool has run without a key, whatever a new one does
    machines.stop("east")
    copy_keyring_of_serf(machines, "east", KEY)
    machines.start("east", **EAST)
    copy_keyring_of_serf(machines, "west", KEY)

    machines.start("west", **WEST)

    assert_sites_federate(machines)
    machines.start("client", join="west", datacenter="west", encrypt=KEY)


def test_a_client_is_promoted_while_its_configured_key_is_not_yet_primary(machines):
    """A site is moving to the key of another site, and has installed it, but does not use it yet.

    A client becomes its server, with that key as ``encrypt``. The key is new and not retired, so
    the WAN pool starts with it.
    """
    machines.start("east", **EAST, encrypt=KEY)
    machines.start("west", datacenter="west", encrypt=OTHER_KEY)
    machines.gossip("west", f"keyring -install={KEY}")
    machines.stop("west")

    machines.start("west", **WEST, encrypt=KEY)

    assert_sites_federate(machines)
    machines.start("client", join="west", datacenter="west", encrypt=OTHER_KEY)


def test_sites_with_keys_of_their_own_work_without_a_warning(machines):
    """Each site has its own LAN key, and only the servers share the key of the WAN pool.

    Requests cross the sites, also after a restart. Nothing advises a rotation, which would give all
    pools one key.
    """
    for name, settings, key in (("east", EAST, OTHER_KEY), ("west", WEST, THIRD_KEY)):
        copy_keyring_of_serf(machines, name, key)
        machines.start(name, **settings, encrypt=KEY)
        machines.stop(name)
        machines.start(name, **settings)
    machines.start("client", join="west", datacenter="west", encrypt=THIRD_KEY)
    assert_sites_federate(machines)

    machines.gossip("client", "kv put -datacenter=east greeting hello")

    assert machines.request("east", "GET", "/v1/kv/greeting?raw") == (200, b"hello")
    for name in ("east", "west"):
        assert machines.get(name, "/v1/agent/self")["Stats"]["agent"]["warnings"] == ""
