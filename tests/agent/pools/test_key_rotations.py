"""Rotations through ``gossip keyring``, in both pools of two datacenters."""

import json

import pytest

from gossip.wire.keyring import decode_key, encode_key, fingerprint
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

OLD, NEW, OTHER = (encode_key(letter * 32) for letter in (b"o", b"n", b"x"))
PATH = "/v1/operator/keyring"
HANDLER = {"event_handlers": ("user:job=true",)}


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


def start_sites(machines):
    machines.start("east", **SERVER, datacenter="east", encrypt=OLD)
    machines.start("west", **SERVER, datacenter="west", encrypt=OLD)
    machines.start("client", join="west", datacenter="west", encrypt=OLD)
    machines.gossip("west", f"join -wan {machines.ip('east')}")
    machines.until(lambda: machines.get("east", "/v1/catalog/datacenters") == ["east", "west"])


def rotate(machines, name, key):
    """Take the steps by hand: ``-rotate`` runs a loop of its own, which virtual time cannot."""
    machines.gossip(name, f"keyring -install={key}")
    machines.gossip(name, f"keyring -use={key}")
    for old in keys(machines, name)[1:]:
        machines.gossip(name, f"keyring -remove={old}")


def keys(machines, name, pool="local"):
    return json.loads((machines.data_dir(name) / f"serf/{pool}.keyring").read_text())


def all_keys(machines):
    pools = [("east", "remote"), ("west", "remote"), ("east",), ("west",), ("client",)]
    return {tuple(keys(machines, *pool)) for pool in pools}


def send(machines, name, method, key, query=""):
    return machines.request(name, method, f"{PATH}?{query}", json.dumps({"Key": key}).encode())


@pytest.mark.promise("Set `encrypt` to the current key, and restart the agent.")
def test_an_agent_that_missed_a_rotation_returns_with_encrypt_and_runs_what_it_missed(machines):
    machines.start("a", encrypt=OLD)
    machines.start("b", join="a", encrypt=OLD, **HANDLER)
    machines.gossip("a", "event -handled job 1")
    machines.stop("b")
    rotate(machines, "a", NEW)
    machines.gossip("a", "event job 2")

    machines.start("b", join="a", encrypt=NEW, **HANDLER)

    machines.until(lambda: len(machines.ran["b"]) == 2)
    assert machines.ran["b"] == ["1", "2"]
    assert keys(machines, "b") == [NEW]
    assert machines.get("b", "/v1/agent/overview")["Warnings"] == []


def test_both_pools_of_a_server_that_missed_a_rotation_are_repaired(machines):
    start_sites(machines)
    machines.start(
        "spare", join="west", datacenter="west", encrypt=OLD, **SERVER | {"bootstrap": False}
    )
    machines.until(lambda: len(machines.get("east", "/v1/agent/members?wan=1")) == 3)
    machines.stop("spare")
    rotate(machines, "east", NEW)

    machines.start(
        "spare", join="west", datacenter="west", encrypt=NEW, **SERVER | {"bootstrap": False}
    )

    machines.until(lambda: keys(machines, "spare", "remote") == [NEW], within=90)
    assert keys(machines, "spare") == [NEW]


def test_a_wan_pool_keeps_its_own_key_after_its_lan_pool_is_repaired(machines):
    machines.start("a", encrypt=OLD)
    machines.start("s", join="a", encrypt=OLD, **SERVER)
    machines.stop("s")
    (machines.data_dir("s") / "serf/remote.keyring").write_text(json.dumps([OTHER]))
    machines.gossip("a", "force-leave -prune s")
    rotate(machines, "a", NEW)

    machines.start("s", join="a", encrypt=NEW, **SERVER)

    machines.wait(60)
    assert (keys(machines, "s"), keys(machines, "s", "remote")) == ([NEW], [OTHER])


def test_use_reaches_a_client_of_another_datacenter_that_joined_after_the_install(machines):
    start_sites(machines)
    machines.gossip("east", f"keyring -install={NEW}")
    machines.wait(70)
    machines.start("late", join="west", datacenter="west", encrypt=OLD)

    machines.gossip("east", f"keyring -use={NEW}")

    assert keys(machines, "late") == [NEW, OLD]


def test_a_rotation_claims_all_pools_until_it_ends(machines):
    start_sites(machines)
    machines.gossip("east", f"keyring -install={OTHER}")
    claim = fingerprint(decode_key(NEW))
    assert send(machines, "east", "POST", NEW, f"claim={claim}")[0] == 200

    for command in (f"-use={OTHER}", f"-remove={NEW}"):
        output = machines.gossip("west", f"keyring {command}", status=1)
        assert f"is running, to the key with the fingerprint {claim}" in output
    assert all_keys(machines) == {(OLD, OTHER, NEW)}

    machines.gossip("west", f"keyring -force -remove={OTHER}")
    assert all_keys(machines) == {(OLD, NEW)}

    assert send(machines, "east", "POST", NEW, "unclaim")[0] == 200
    rotate(machines, "west", OTHER)
    rotate(machines, "east", NEW)
    assert all_keys(machines) == {(NEW,)}


def test_a_claim_must_be_a_fingerprint(machines):
    machines.start("a", encrypt=OLD)

    status, body = send(machines, "a", "POST", NEW, f"claim={NEW}")

    assert (status, NEW.encode() in body) == (400, False)
    assert keys(machines, "a") == [OLD]


def test_a_promoted_client_takes_the_wan_key_that_its_lan_pool_gave_up_before_its_time(machines):
    machines.start("a", encrypt=OLD)
    rotate(machines, "a", NEW)
    machines.start("b", join="a", encrypt=NEW)
    machines.stop("b")

    machines.start("b", join="a", encrypt=OLD, **SERVER)

    assert (keys(machines, "b"), keys(machines, "b", "remote")) == ([NEW], [OLD])
