"""Faults on processes, seen from the nodes: they last, follow their nodes and are counted."""

import json
import subprocess
import sys

import pytest

from simulations.cluster.network.machines import RELAY_QUEUE
from simulations.cluster.network.relay import MAX_HELD
from tests import ROOT
from tests.support.prerequisites import require_machines, require_namespaces, require_tun
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

pytestmark = pytest.mark.system

A, B = "node-000", "node-001"
PYTHON = [sys.executable, "-S", "-c"]
CONNECT = """
import os, socket, sys
host, port = os.environ["GOSSIP_SEEDS"].split(",")[1].split(":")
try:
    socket.create_connection((host, int(port)), 0.5)
    reached = True
except TimeoutError:
    reached = False
sys.exit(str(reached) != sys.argv[1])
"""
ROUND_TRIP = """
import socket, sys, time
times = []
for _ in range(3):
    address = socket.gethostbyname(sys.argv[1]), 7946
    start = time.monotonic()
    socket.create_connection(address).close()
    times.append(time.monotonic() - start)
print(times)
sys.exit(not float(sys.argv[2]) <= min(times) < float(sys.argv[3]))
"""
STREAM = """
import os, socket, time
if os.environ["GOSSIP_NODE"] == "node-000":
    connection, _ = socket.create_server(("", 9000)).accept()
    assert len(connection.makefile("rb").read()) == 300
    names, values = [line.split() for line in open("/proc/net/netstat")][:2]
    assert values[names.index("TCPOFOQueue")] == "0", "segments came out of order"
else:
    while (connection := socket.socket()).connect_ex(("node-000", 9000)):
        time.sleep(0.01)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    for _ in range(300):
        connection.send(b".")
        time.sleep(0.01)
"""
BURST = """
import socket, sys
sender = socket.socket(type=socket.SOCK_DGRAM)
target = socket.gethostbyname("node-000"), 9
for _ in range(int(sys.argv[1])):
    sender.sendto(b".", target)
"""
NEVER_READ = """
import asyncio, socket
from simulations.cluster.network import machines, relay
router = machines.Router.open()
router.make_relay_device()
relay.attach(machines.RELAY_DEVICE)
asyncio.run(router.relay(on=True))
sender = socket.socket(type=socket.SOCK_DGRAM)
for _ in range(machines.RELAY_QUEUE + 100):
    sender.sendto(b".", ("10.77.0.1", 9))
print(router.dropped_before_relay())
"""
ALL_ARRIVED = """
import sys
names, values = [line.split() for line in open("/proc/net/snmp") if line.startswith("Udp:")]
sys.exit(int(values[names.index("NoPorts")]) < int(sys.argv[1]))
"""


def cluster(folder, seconds, *steps, prefix=(), **fields):
    """Run a plan on two nodes. Return the finished command and its JSON report."""
    require_machines()
    plan = {"nodes": 2, "seconds": seconds, "steps": steps, **fields}
    (folder / "plan.json").write_text(json.dumps(plan))
    command = [*prefix, *SIMULATE_WITHOUT_PLOTS, "cluster"]
    command += ["--plan", folder / "plan.json", "--out", folder / "out"]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=240, check=False
    )
    assert (folder / "out/report.json").exists(), done.stderr
    return done, json.loads((folder / "out/report.json").read_text())


def reaches(at, wanted, **times):
    """Return a step which expects that the second node can, or cannot, connect to the first."""
    command = [*PYTHON, CONNECT, str(wanted)]
    return {"at": at, "do": "expect", "nodes": B, "command": command, **times}


def packets(report):
    return {deed["step"]: deed["packets"] for deed in report["deeds"]}


def test_the_end_of_a_fault_leaves_the_next_one_in_force(tmp_path):
    agent_data = '"$GOSSIP_SHARED/../$GOSSIP_NODE/data"'
    no_space = ["sh", "-c", f"test $(stat -f -c %a {agent_data}) -lt 100"]
    done, report = cluster(
        tmp_path, 3,
        {"at": 0, "do": "loss", "rate": 0.1, "seconds": 1, "allow_no_packets": True},
        {"at": 1, "do": "loss", "rate": 1.0},
        {"at": 0, "do": "disk_full", "nodes": B, "seconds": 1},
        {"at": 0.5, "do": "disk_full", "nodes": B},
        reaches(2, False),
        {"at": 2, "do": "expect", "nodes": B, "command": no_space},
    )  # fmt: skip

    assert done.returncode == 0, done.stdout
    assert packets(report)[1] > 0


def test_a_partition_follows_a_node_to_its_new_address(tmp_path):
    done, _ = cluster(
        tmp_path, 6,
        {"at": 0, "do": "partition", "nodes": B},
        {"at": 0.5, "do": "restart", "nodes": B, "new_address": True, "with_memory": True},
        reaches(5, False, within=20),
    )  # fmt: skip

    assert done.returncode == 0, done.stdout


def test_join_revives_a_dead_machine(tmp_path):
    done, _ = cluster(
        tmp_path, 2,
        {"at": 0, "do": "kill", "nodes": B, "machine": True},
        {"at": 1, "do": "join", "nodes": B},
        reaches(2, True, within=20),
    )  # fmt: skip

    assert done.returncode == 0, done.stdout


def test_steps_that_do_less_than_they_say_fail_by_name(tmp_path):
    done, _ = cluster(
        tmp_path, 1,
        {"at": 0, "do": "leave", "nodes": "last:1"},
        {"at": 0.5, "do": "fire", "nodes": B, "label": "deploy"},
        {"at": 0.5, "do": "tags", "nodes": "first:2", "tags": {"a": "b"}},
        {"at": 0.5, "do": "partition", "nodes": "first:1"},
    )  # fmt: skip

    assert done.returncode == 1
    assert "deploy (fire at 0.5 s): 'node-001' selects node-001, not running" in done.stdout
    assert "steps[2] (tags at 0.5 s): 'first:2' selects only 1" in done.stdout
    assert "steps[3] (partition at 0.5 s): no node is on the other side" in done.stdout


def test_the_report_counts_the_packets_of_each_fault(tmp_path):
    require_tun()
    done, report = cluster(
        tmp_path, 3,
        {"at": 0, "do": "duplicate", "rate": 1.0, "seconds": 0.5, "allow_no_packets": True},
        {"at": 0.2, "do": "duplicate", "rate": 1.0},
        {"at": 0, "do": "delay", "delay": 0.01},
        {"at": 0, "do": "reorder", "rate": 1.0},
        {"at": 0, "do": "cut", "nodes": B, "to": A},
        {"at": 0, "do": "partition", "nodes": B},
        {"at": 0, "do": "loss", "rate": 1e-9, "label": "drizzle", "allow_no_packets": True},
        {"at": 1, "do": "fire", "nodes": B},
        reaches(1, False),
    )  # fmt: skip

    assert done.returncode == 0, done.stdout
    counts = packets(report)
    assert all(counts[step] > 0 for step in range(1, 6)), counts
    assert counts[5] >= counts[4], "the earlier cut does not hide the partition"
    assert counts[6] == 0
    reports = [(tmp_path / f"out/report.{kind}").read_text() for kind in ("md", "html")]
    for text in (done.stdout, *reports):
        assert f"duplicated {counts[1]} packet" in text
        assert f"dropped {counts[5]} packet" in text
        assert "drizzle (loss at 0 s) touched no packet" in text


def test_a_delay_drops_nothing_in_a_burst(tmp_path):
    require_tun()
    arrived = [*PYTHON, ALL_ARRIVED, "10000"]
    done, report = cluster(
        tmp_path, 1,
        {"at": 0, "do": "delay", "nodes": B, "delay": 0.04},
        {"at": 0.5, "do": "run", "nodes": B, "command": [*PYTHON, BURST, "10000"]},
        {"at": 0.5, "do": "expect", "nodes": A, "command": arrived, "within": 20},
    )  # fmt: skip

    assert done.returncode == 0, done.stdout
    assert not [warning for warning in report["warnings"] if "relay" in warning]


def test_packets_that_the_relay_cannot_hold_are_reported(tmp_path):
    require_tun()
    # What a slow relay has not read when the plan ends passes unharmed, so fill both queues.
    too_many = 2 * (MAX_HELD + RELAY_QUEUE)
    done, _ = cluster(
        tmp_path, 1,
        {"at": 0, "do": "reorder", "rate": 1.0, "delay": 3600},
        {"at": 0.5, "do": "run", "nodes": B, "command": [*PYTHON, BURST, str(too_many)]},
    )  # fmt: skip

    assert "WARNING: The relay that delays packets lost" in done.stdout


def test_packets_that_the_relay_does_not_read_in_time_are_counted():
    require_machines()
    require_tun()

    dropped = subprocess.check_output([sys.executable, "-c", NEVER_READ], cwd=ROOT, timeout=60)

    assert 100 <= int(dropped) < 110, "the kernel adds a few IPv6 packets of its own"


def test_a_slow_link_follows_its_node_and_leaves_near_pairs_fast(tmp_path):
    def round_trip(at, to, least, most):
        command = [*PYTHON, ROUND_TRIP, to, str(least), str(most)]
        return {"at": at, "do": "expect", "nodes": B, "command": command, "within": 20}

    require_tun()
    far = "node-002"
    done, report = cluster(
        tmp_path, 3,
        {"at": 0, "do": "delay", "nodes": far, "delay": 0.1},
        {"at": 0, "do": "delay", "nodes": far, "delay": 0.1, "seconds": 0.4, "allow_no_packets": True},
        {"at": 0.5, "do": "restart", "nodes": far, "new_address": True},
        round_trip(3, far, 0.2, 0.3),
        round_trip(3, A, 0, 0.05),
        nodes=3,
    )  # fmt: skip

    assert done.returncode == 0, done.stdout
    assert packets(report)[1] < packets(report)[0] < report["facts"]["packets_relayed"]


def test_no_segment_overtakes_another_when_a_slow_link_ends(tmp_path):
    require_tun()
    done, _ = cluster(
        tmp_path, 2,
        {"at": 0, "do": "run", "nodes": "all", "command": [*PYTHON, STREAM]},
        {"at": 1, "do": "delay", "nodes": B, "delay": 0.2, "seconds": 0.1, "allow_no_packets": True},
    )  # fmt: skip

    assert done.returncode == 0, done.stdout


def test_a_user_without_root_keeps_the_ids_and_gains_no_rights(tmp_path):
    user = ["unshare", "--map-user=1234", "--map-group=4321"]
    require_namespaces(*user, "true")
    each_process_of_the_node = """
        for process in /proc/[0-9]*; do
            if [ "$(readlink $process/ns/net)" = "$(readlink /proc/self/ns/net)" ]; then
                echo $(grep -E '^(Uid|Gid|CapEff)' $process/status)
            fi
        done > found
    """
    done, _ = cluster(
        tmp_path, 1,
        {"at": 0, "do": "partition", "nodes": B, "seconds": 0.5, "allow_no_packets": True},
        {"at": 0, "do": "run", "nodes": B, "command": ["sh", "-c", each_process_of_the_node]},
        prefix=user,
    )  # fmt: skip

    assert done.returncode == 0, done.stdout
    ordinary = f"Uid:{' 1234' * 4} Gid:{' 4321' * 4} CapEff: {'0' * 16}"
    found = (tmp_path / "found").read_text().splitlines()
    assert found == [ordinary] * 3, "the agent, the keeper and the command"


def test_a_strangers_packets_arrive_during_a_delay(tmp_path):
    require_tun()
    received = ["awk", "/^Udp: [0-9]/ { exit $2 < 150 }", "/proc/net/snmp"]
    steps = [
        {"at": 0, "do": "delay", "delay": 0.01},
        {"at": 1, "do": "plaintext", "nodes": B, "count": 200},
        {"at": 1, "do": "expect", "nodes": B, "command": received, "within": 10},
    ]

    done, _ = cluster(tmp_path, 2, *steps, encrypted=True)

    assert done.returncode == 0, done.stdout + done.stderr
