"""The data directories and backups that releases wrote open whole.

`tests.support.released_data` describes them.
"""

import base64
import json
import shutil

import pytest

from agent.cli import main
from gossip.serf.snapshot import Snapshot
from simulations.world.disk import EPOCH
from tests.agent.released.machines import SERVER
from tests.support.released_data import (
    ADDRESSES,
    JOBS,
    KEY,
    SECOND_KEY,
    handlers,
    is_at_least,
    unpack,
    versions_with,
)

pytestmark = pytest.mark.slow

every_release = pytest.mark.parametrize("version", versions_with("pool.tar.gz"))


@pytest.fixture
def saved(version, tmp_path):
    return unpack(version, "pool.tar.gz", tmp_path)


@pytest.fixture
def facts(machines, saved):
    """Give the machines their data directories, and clocks that show a minute after the stop."""
    facts = json.loads((saved / "facts.json").read_text())
    fleet = machines.fleet
    assert {name: machines.ip(name) for name in ADDRESSES} == ADDRESSES
    for name in ("server", "db"):
        shutil.copytree(saved / name, machines.data_dir(name), dirs_exist_ok=True)
        fleet.clock_errors[name] = facts["time"] + 60 - EPOCH - fleet.loop.time()
    return facts


def start_server(machines, version):
    """Without a key or an ID in its settings, it needs those in the data directory."""
    machines.start("server", **SERVER, node_id="", event_handlers=handlers(version))


def assert_store_is_whole(machines, facts):
    machines.until(lambda: machines.request("server", "GET", "/v1/kv/leader?raw")[0] == 200)
    assert machines.request("server", "GET", "/v1/kv/leader?raw") == (200, b"before")
    (lock,) = machines.get("server", "/v1/kv/lock")
    assert lock["Session"] == facts["session"]


@every_release
def test_a_pool_goes_on_where_it_stopped(machines, version, facts, caplog):
    start_server(machines, version)

    assert machines.get("server", "/v1/agent/self")["Config"]["NodeID"] == facts["node_id"]
    assert_store_is_whole(machines, facts)
    (web,) = machines.get("server", "/v1/health/service/web?passing")
    assert (web["Service"]["Port"], web["Service"]["Tags"]) == (80, ["blue"])
    checks = machines.get("server", "/v1/agent/checks")
    assert {name: (one["Status"], one["Output"]) for name, one in checks.items()} == {
        "service:web": ("passing", "fine"),
        "disk": ("passing", "fine"),
    }
    if is_at_least(version, "0.3.0"):  # the first release with an event log
        entries = machines.get("server", "/v1/event/feed")["Entries"]
        jobs = [base64.b64decode(one["Payload"]) for one in entries if one.get("Name") == "job"]
        assert jobs == [payload.encode() for payload in JOBS]

    # The client has no seed, so it needs its snapshot.
    machines.start("db", node_id="")
    machines.until(lambda: machines.members("server").get("db") == "alive")
    machines.gossip("db", "event -handled -wait=30s job four")
    machines.wait(60)

    assert machines.ran == {"server": ["four"]}
    keyrings = machines.get("server", "/v1/operator/keyring")
    assert [set(one["Keys"]) for one in keyrings] == [{KEY, SECOND_KEY}] * 2
    told = [(one.id, one.state) for one in machines.fleet.inbox]
    assert told == [(alarm, "resolved") for alarm in facts["alarms"]]
    if is_at_least(version, "0.4.0"):  # the first with a history
        history = machines.get("server", "/v1/agent/history")["Entries"]
        assert [one["Members"] for one in history if one["Kind"] == "failed"] == [["db"]]
    if is_at_least(version, "0.5.0"):  # the first with retained events and outcomes
        machines.gossip("db", "receipts -member=server -expect=v1 deploy")
        machines.fleet.clock_errors["new"] = machines.fleet.clock_errors["server"]
        machines.start("new", join="server", encrypt=KEY, event_handlers=handlers(version))
        machines.until(lambda: machines.ran["new"] == ["v1"])
    assert "damaged" not in caplog.text


@every_release
def test_a_backup_is_restored(machines, version, saved, facts):
    machines.fleet.disks.wipe("server")
    data = machines.data_dir("server")
    shutil.copy(saved / "server/node-id", data)

    assert main(["store", "copy", str(saved / "backup.db"), f"{data}/"]) == 0

    start_server(machines, version)
    assert_store_is_whole(machines, facts)


@pytest.mark.parametrize("version", ["0.2.0"])
@pytest.mark.usefixtures("facts")
def test_a_snapshot_without_an_event_log_tells_handled_events_from_missed_ones(machines, version):
    """A peer has events up to the snapshot's clock, and one that was fired after the stop."""
    snapshot = Snapshot.replay((machines.data_dir("server") / "serf/local.snapshot").read_bytes())
    machines.fleet.disks.wipe("db")
    machines.start("db", encrypt=KEY)
    for number in range(snapshot.event_clock):
        machines.gossip("db", f"event job handled-{number}")
    machines.gossip("db", "event job missed")

    start_server(machines, version)
    machines.gossip("server", f"join {machines.ip('db')}")
    machines.wait(60)

    assert machines.ran == {"server": ["missed"]}
