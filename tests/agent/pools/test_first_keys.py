"""The keys of a server's pools, after changes of its role and of its files."""

import json
import shutil

import pytest

from agent.config.blocks import Ports
from gossip.datadir.directory import Directory
from gossip.wire.keyring import encode_key
from tests import ROOT
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

OLD = encode_key(b"o" * 32)
NEW = encode_key(b"n" * 32)
WITHOUT_WAN = SERVER | {"ports": Ports(serf_wan=-1, server=8300)}
removed_or_retired = pytest.mark.parametrize("encrypt", ["", OLD], ids=["removed", "retired"])


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


@pytest.fixture(params=["removals", "no removals"])
def _record(request, monkeypatch):
    """Also run with a record as 0.9.2 keeps it."""
    if request.param == "no removals":
        monkeypatch.setattr(Directory, "retired_keys", ())


def rotate(machines):
    for step in (f"-install={NEW}", f"-use={NEW}", f"-remove={OLD}"):
        machines.gossip("a", f"keyring {step}")


def run_and_rotate(machines, **settings):
    machines.start("a", **settings, encrypt=OLD)
    rotate(machines)
    assert warnings(machines) == []
    machines.stop("a")


def turn_off_unless(machines, encrypt):
    """Without a key, a pool that has lost its keyring starts only after this step."""
    if not encrypt:
        machines.start("a", **SERVER, encrypt_verify_incoming=False)
        machines.stop("a")


def keyring(machines, pool):
    return machines.data_dir("a") / f"serf/{pool}.keyring"


def keys(machines, pool):
    return json.loads(keyring(machines, pool).read_text())


def warnings(machines):
    """Return the first clause of each."""
    overview = machines.get("a", "/v1/agent/overview")
    assert overview["Problems"] == []
    assert not any(key in str(overview) for key in (OLD, NEW))
    return [text.partition(",")[0] for text in overview["Warnings"]]


@removed_or_retired
@pytest.mark.parametrize("before", [{}, WITHOUT_WAN], ids=["client", "without WAN"])
def test_a_later_wan_pool_inherits_the_current_keys(machines, before, encrypt):
    run_and_rotate(machines, **before)
    machines.start("a", **SERVER, encrypt=encrypt)
    machines.start("b", **SERVER, encrypt=encrypt, datacenter="other")

    machines.gossip("b", f"join -wan {machines.ip('a')}", status=1)
    assert keys(machines, "remote") == [NEW]
    assert warnings(machines) == []


def test_a_client_that_rotated_its_key_on_0_9_2_inherits_the_current_one(machines):
    """That release wrote the record, which lists both keys and no removal."""
    for name in ("owner", "node-id"):
        shutil.copy(ROOT / "tests/data/agent-0.9.2" / name, machines.data_dir("a"))
        (machines.data_dir("a") / name).chmod(0o600)
    keyring(machines, "local").parent.mkdir(mode=0o700)
    keyring(machines, "local").touch(mode=0o600)
    keyring(machines, "local").write_text(json.dumps([NEW]))

    machines.start("a", **SERVER, encrypt=OLD)

    assert keys(machines, "remote") == [NEW]


def test_a_client_that_has_moved_still_knows_its_retired_key(machines):
    run_and_rotate(machines)
    machines.start("a", **SERVER, encrypt=OLD, datacenter="other")
    assert keys(machines, "remote") == [NEW]


@removed_or_retired
@pytest.mark.usefixtures("_record")
@pytest.mark.parametrize(("file", "pool"), [("remote", "WAN"), ("local", "LAN")])
def test_a_lost_keyring_gets_a_warning_about_its_own_pool(machines, caplog, file, pool, encrypt):
    run_and_rotate(machines, **SERVER)
    keyring(machines, file).unlink()
    turn_off_unless(machines, encrypt)
    caplog.clear()
    machines.start("a", **SERVER, encrypt=encrypt)

    text = f"The {pool} pool {'has a retired gossip key' if encrypt else 'is not encrypted'}"
    assert warnings(machines) == [text]
    assert caplog.text.count(text) == 1
    assert machines.get("a", "/v1/agent/overview")["Health"]["Encrypted"] is bool(encrypt)
    stats = machines.get("a", "/v1/agent/self")["Stats"]
    assert stats["serf_lan" if pool == "WAN" else "serf_wan"]["encrypted"] == "true"

    if encrypt:
        rotate(machines)
    else:
        machines.stop("a")
        machines.start("a", **SERVER, encrypt=NEW)
    assert warnings(machines) == []


@pytest.mark.parametrize("encrypt", ["", OLD, NEW], ids=["removed", "retired", "current"])
def test_a_server_that_was_a_client_during_a_rotation_gets_a_warning(machines, encrypt):
    machines.start("a", **SERVER, encrypt=OLD)
    machines.stop("a")
    run_and_rotate(machines)
    machines.start("a", **SERVER, encrypt=encrypt)
    assert keys(machines, "remote") == [OLD]
    assert warnings(machines) == ["The WAN pool has a retired gossip key"]


@removed_or_retired
@pytest.mark.parametrize("change", [{"node_name": "renamed"}, {"datacenter": "other"}])
def test_inherited_keys_outlast_a_new_name_or_datacenter(machines, change, encrypt):
    run_and_rotate(machines)
    machines.start("a", **SERVER, encrypt=encrypt)
    machines.stop("a")
    machines.start("a", **SERVER, **change, encrypt=encrypt)
    assert keys(machines, "local") == keys(machines, "remote") == [NEW]
    assert machines.get("a", "/v1/agent/overview")["Warnings"] == []


@removed_or_retired
def test_deleting_the_inherited_keyring_is_the_way_back(machines, encrypt):
    run_and_rotate(machines)
    machines.start("a", **SERVER, encrypt=encrypt)
    machines.stop("a")
    keyring(machines, "remote").unlink()
    turn_off_unless(machines, encrypt)
    machines.start("a", **SERVER, encrypt=encrypt)
    assert [text[:12] for text in warnings(machines)] == ["The WAN pool"]
    machines.start("b", **SERVER, encrypt=encrypt, datacenter="other")
    machines.gossip("a", f"join -wan {machines.ip('b')}")


@removed_or_retired
def test_the_loss_of_all_keyrings_is_reported(machines, caplog, encrypt):
    run_and_rotate(machines, **SERVER)
    shutil.rmtree(machines.data_dir("a") / "serf")
    turn_off_unless(machines, encrypt)
    machines.start("a", **SERVER, encrypt=encrypt)
    assert ("gossip is no longer encrypted" in caplog.text) == (not encrypt)
    assert len(warnings(machines)) == (2 if encrypt else 0)


def test_a_wan_key_that_is_replaced_by_hand_gets_no_warning(machines):
    machines.start("a", **SERVER, encrypt=OLD)
    for _ in range(2):
        machines.stop("a")
        keyring(machines, "remote").write_text(json.dumps([NEW]))
        machines.start("a", **SERVER, encrypt=OLD)
        assert warnings(machines) == []


def test_a_key_that_is_installed_again_is_not_retired(machines):
    machines.start("a", **SERVER, encrypt=OLD)
    rotate(machines)
    machines.gossip("a", f"keyring -install={OLD}")
    assert warnings(machines) == []


@pytest.mark.parametrize("is_retired", [True, False])
def test_a_lone_agent_is_not_advised_to_return_to_its_retired_key(machines, is_retired):
    run_and_rotate(machines)

    machines.start("a", encrypt=OLD if is_retired else encode_key(b"x" * 32))

    overview = str(machines.get("a", "/v1/agent/overview"))
    assert ("put that key first" in overview) != is_retired
