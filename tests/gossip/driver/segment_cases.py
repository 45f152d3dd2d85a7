"""One socket sends to dead and live neighbors on a bridge. `test_own_networks.py` runs these.

The kernel waits for a dead neighbor longer than any test does. So a packet that is stuck behind
those for dead neighbors never arrives, however slow the machine is.
"""

import asyncio
import errno
import json
import socket
import subprocess
from collections import Counter
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from gossip.driver.datagrams import Datagrams
from gossip.system.machine import Machine
from tests.support.own_network import ip
from tests.support.segment import Segment

SENDER, LIVE, LATE = 1, 2, 3
DEAD = range(50, 250)
PORT = 7946
FULL = bytes(1400)
PATIENCE = 30


class Rig:
    """The sender's socket, and witnesses on the other machines."""

    def __init__(self, segment, stack):
        self.segment = segment
        self.stats = Counter()
        self.sender = Datagrams(self.stats)
        self._stack = stack

    async def rebind(self, ip):
        await self.close()
        self.sender = Datagrams(self.stats)
        await self.sender.open(Machine(), ip, PORT)

    async def close(self):
        self.sender.close()
        await until(lambda: self.sender.descriptor < 0)

    def to(self, number, *payloads):
        return [(data, (self.segment.ip(number), PORT)) for data in payloads]

    def to_dead(self, data=FULL):
        return [packet for number in DEAD for packet in self.to(number, data)]

    def witness(self, machine, number=None, kind=socket.SOCK_DGRAM):
        with self.segment.on(machine):
            sock = Machine().bind(kind, self.segment.ip(number or machine), PORT)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 21)
        return self._stack.enter_context(sock)

    def late_witness(self):
        """Return the socket of a machine that answers no ARP request until `speak`."""
        self.segment.add(LATE)
        self.segment.cut_power(LATE)
        return self.witness(LATE)

    def speak(self, late):
        """Bring the machine back. Its own ARP request tells the sender its hardware address."""
        self.segment.restore_power(LATE)
        late.sendto(b"ping", (self.segment.ip(SENDER), PORT))


@pytest.fixture(params=[4, 6], ids=["ipv4", "ipv6"])
async def rig(request, monkeypatch):
    monkeypatch.setattr("gossip.driver.unresolved.HOLD_TIMEOUT", 600)
    with closing(Segment(request.param)) as segment, ExitStack() as stack:
        segment.add(SENDER)
        segment.add(LIVE)
        stack.enter_context(segment.on(SENDER))
        segment.prolong_resolution()
        rig = Rig(segment, stack)
        await rig.sender.open(Machine(), segment.ip(SENDER), PORT)
        yield rig
        ip("link set eth0 down")  # frees the buffer, for which a close may wait
        await rig.close()


async def until(condition):
    async with asyncio.timeout(PATIENCE):
        while not condition():  # noqa: ASYNC110 - the kernel has no event to wait for
            await asyncio.sleep(0.005)


def read(witness):
    """Return the packets that have arrived. All must come from the gossip port."""
    packets = []
    while True:
        try:
            data, source = witness.recvfrom(2000)
        except BlockingIOError:
            return packets
        assert source[1] == PORT
        packets.append(data)


async def received(witness, count):
    packets = []

    def is_complete():
        packets.extend(read(witness))
        return len(packets) >= count

    await until(is_complete)
    return packets


def numbered(count):
    return [b"%d" % number for number in range(count)]


def output(command):
    return json.loads(subprocess.check_output(command.split()))


def slow_down(rate):
    command = f"tc qdisc replace dev eth0 root tbf rate {rate} burst 2k limit 8m"
    subprocess.run(command.split(), check=True)


def fill_buffer(rig):
    """Fill a third of the send buffer with packets for one dead neighbor."""
    rig.sender.send(rig.to(DEAD[0], *[FULL] * 30))


@pytest.mark.parametrize("data", [b"ping", FULL], ids=["small", "full"])
async def test_a_live_neighbor_gets_every_packet_among_those_for_200_dead_ones(rig, data):
    witness = rig.witness(LIVE)

    for payload in numbered(10):
        rig.sender.send(rig.to_dead(data) + rig.to(LIVE, payload))

    assert await received(witness, 10) == numbered(10)
    assert not rig.stats


async def test_many_live_neighbors_without_an_entry_get_their_first_packet(rig):
    numbers = range(10, 50)
    with rig.segment.on(LIVE):
        rig.segment.configure(numbers)
    witnesses = [rig.witness(LIVE, number) for number in numbers]

    rig.sender.send(rig.to_dead() + [rig.to(number, b"ping")[0] for number in numbers])

    for witness in witnesses:
        assert await received(witness, 1) == [b"ping"]


@pytest.mark.parametrize("state", ["reachable", "stale"])
async def test_entries_that_fail_during_a_flood_stop_nothing(rig, state):
    witness = rig.witness(LIVE)
    entries = [f"neighbor replace {rig.segment.ip(number)} dev eth0" for number in DEAD]
    ip(*(f"{entry} lladdr 02:00:00:00:00:01 nud {state}" for entry in entries))

    rig.sender.send(rig.to_dead() + rig.to(LIVE, b"before"))
    ip(*(f"{entry} nud failed" for entry in entries))
    rig.sender.send(rig.to_dead() + rig.to(LIVE, b"after"))

    assert await received(witness, 2) == [b"before", b"after"]


async def test_packets_behind_a_dead_gateway_stop_nothing(rig):
    witness = rig.witness(LIVE)
    far = "10.8.0.1" if rig.segment.version == 4 else "fd08::1"
    ip(f"route add {far} via {rig.segment.ip(DEAD[0])}")

    # The kernel's queue for one neighbor is nearly as large as the buffer. A second fills the rest.
    rig.sender.send(rig.to(DEAD[1], *[FULL] * 20) + [(FULL, (far, PORT))] * 80)
    rig.sender.send(rig.to(LIVE, b"ping"))

    assert await received(witness, 1) == [b"ping"]


def overlay_ip(number):
    return f"10.8.0.{number}"


def overlay_mac(number):
    return f"02:00:00:00:00:{number:02x}"


def join_overlay(segment, number, peers, device):
    """Give a machine a VXLAN device with permanent entries, as Flannel does."""
    with segment.on(number):
        tunnel = f"type vxlan id 7 dstport 4789 local {segment.ip(number)} dev eth0 nolearning"
        ip(f"link add vx0 up address {overlay_mac(number)} {tunnel}")
        if device != "vx0":
            ip(f"link add {device} up type bridge", f"link set vx0 master {device}")
        ip(f"address add {overlay_ip(number)}/24 dev {device}")
        ip(*(f"neigh add {overlay_ip(n)} lladdr {overlay_mac(n)} dev {device}" for n in peers))
        entries = [f"{overlay_mac(n)} dev vx0 dst {segment.ip(n)}" for n in peers]
        if device != "vx0":
            entries += [f"{overlay_mac(n)} dev vx0 master static" for n in peers]
        commands = "".join(f"fdb add {entry}\n" for entry in entries)
        subprocess.run(["bridge", "-batch", "-"], input=commands, text=True, check=True)


@pytest.mark.parametrize("device", ["vx0", "br1"], ids=["direct", "bridged"])
async def test_dead_machines_behind_vxlan_stop_nothing(rig, device):
    rig.segment.add(LATE)
    rig.segment.cut_power(LATE)
    join_overlay(rig.segment, SENDER, [LIVE, LATE, *DEAD[:6]], device)
    await rig.rebind(overlay_ip(SENDER))

    def witness(number):
        join_overlay(rig.segment, number, [SENDER], "vx0")
        with rig.segment.on(number):
            return Machine().bind(socket.SOCK_DGRAM, overlay_ip(number), PORT)

    with witness(LIVE) as live, witness(LATE) as late:
        for payload in numbered(10):
            packets = [(FULL, number) for number in DEAD[:6]] * 10
            packets += [(payload, LIVE), (payload, LATE)]
            rig.sender.send([(data, (overlay_ip(number), PORT)) for data, number in packets])
        assert await received(live, 10) == numbered(10)

        rig.segment.restore_power(LATE)
        late.sendto(b"ping", (overlay_ip(SENDER), PORT))
        assert await received(late, 10) == numbered(10)
    assert not rig.stats


async def test_a_socket_of_both_families_is_protected_too(rig):
    witness = rig.witness(LIVE)
    await rig.rebind("::")

    rig.sender.send(rig.to_dead() + rig.to(LIVE, b"ping"))

    assert await received(witness, 1) == [b"ping"]


async def test_link_local_neighbors_are_looked_up_on_their_own_link(rig):
    ip("address add fe80::1/64 dev eth0 nodad")
    ip("link add other type veth", "link set veth0 up", "link set other up")
    ip("route add fe80::/64 dev other metric 1")
    with rig.segment.on(LIVE):
        ip("address add fe80::2/64 dev eth0 nodad")
        witness = Machine().bind(socket.SOCK_DGRAM, "fe80::2%eth0", PORT)
    await rig.rebind("fe80::1%eth0")

    with witness:
        rig.sender.send([(FULL, (f"fe80::{number}", PORT)) for number in (*DEAD, LIVE)])

        assert await received(witness, 1) == [FULL]


async def test_a_neighbor_whose_answer_is_outstanding_gets_its_packets_in_order(rig):
    late = rig.late_witness()
    rig.sender.send(rig.to_dead() + rig.to(LATE, *numbered(50)[:40]) + rig.to_dead())

    rig.speak(late)
    rig.sender.send(rig.to(LATE, *numbered(50)[40:]))

    assert await received(late, 50) == numbered(50)
    assert not rig.stats


async def test_a_machine_that_returns_during_a_flood_is_answered_from_the_gossip_port(rig):
    late = rig.late_witness()
    rig.sender.send(rig.to_dead() + rig.to(LATE, b"gossip") + rig.to_dead())

    rig.speak(late)
    async with asyncio.timeout(PATIENCE):
        [(_, source)] = await rig.sender.receive()
    rig.sender.send([*rig.to_dead(), (b"ack", source)])

    assert await received(late, 2) == [b"gossip", b"ack"]


async def test_a_close_leaves_the_held_packets_to_the_kernel(rig):
    late = rig.late_witness()
    rig.sender.send(rig.to_dead() + rig.to(LATE, b"leave"))

    rig.sender.close()
    rig.speak(late)

    assert await received(late, 1) == [b"leave"]


async def test_the_program_on_a_resolved_neighbor_sees_no_connection(rig):
    witness = rig.witness(LIVE)
    listener = rig.witness(LIVE, kind=socket.SOCK_STREAM)
    listener.listen()

    rig.sender.send(rig.to_dead() + rig.to(LIVE, b"ping"))

    assert await received(witness, 1) == [b"ping"]
    with pytest.raises(BlockingIOError):
        listener.accept()


@pytest.mark.parametrize(("bound", "value"), [("HOLD_TIMEOUT", 0), ("HELD_LIMIT", 10)])
async def test_each_packet_is_received_or_counted(rig, monkeypatch, bound, value):
    monkeypatch.setattr(f"gossip.driver.unresolved.{bound}", value)
    late = rig.late_witness()
    packets = []

    def is_accounted_for():
        packets.extend(read(late))
        return len(packets) + rig.stats["packets_unresolved"] == 100

    rig.sender.send(rig.to(LATE, *[FULL] * 100))
    await until(lambda: rig.stats)
    rig.speak(late)

    await until(is_accounted_for)
    assert packets
    assert set(rig.stats) == {"packets_unresolved"}


async def test_a_flood_for_a_dead_neighbor_displaces_only_its_own_packets(rig, monkeypatch):
    monkeypatch.setattr("gossip.driver.unresolved.HELD_LIMIT", 10)
    late = rig.late_witness()
    fill_buffer(rig)

    rig.sender.send(rig.to(LATE, b"ping") + rig.to(DEAD[0], *[FULL] * 100))
    rig.speak(late)

    assert await received(late, 1) == [b"ping"]


async def test_a_failed_entry_does_not_stop_packets_that_now_take_a_gateway(rig):
    moved = rig.segment.ip(LATE)
    with rig.segment.on(LIVE):
        rig.segment.configure([LATE])
    witness = rig.witness(LIVE, LATE)
    ip(f"neighbor add {moved} dev eth0 nud failed", f"route add {moved} via {rig.segment.ip(LIVE)}")
    fill_buffer(rig)

    rig.sender.send(rig.to(LATE, *numbered(20)))

    assert await received(witness, 20) == numbered(20)


async def test_a_slow_link_queues_no_more_than_a_plain_socket(rig):
    def queued():
        return output("tc -json -statistics qdisc show dev eth0")[0]["qlen"]

    witness = rig.witness(LIVE)
    rig.sender.send(rig.to(LIVE, b"resolve"))
    await received(witness, 1)
    slow_down("8bit")
    with Machine().bind(socket.SOCK_DGRAM, rig.segment.ip(SENDER), 0) as plain:
        with pytest.raises(BlockingIOError):  # noqa: PT012 - any of the sends
            for data, address in rig.to(LIVE, *[FULL] * 5000):
                plain.sendto(data, address)
        usual = queued()

    rig.sender.send(rig.to(LIVE, *[FULL] * 5000))

    assert usual <= queued() - usual <= usual + 5  # IPv6 reports its multicast groups meanwhile


async def test_each_packet_behind_a_full_buffer_is_received_or_counted(rig, monkeypatch):
    monkeypatch.setattr("gossip.driver.datagrams.SEND_TIMEOUT", 0.01)
    witness = rig.witness(LIVE)
    rig.sender.send(rig.to(LIVE, b"resolve"))
    await received(witness, 1)
    packets = []

    def is_accounted_for():
        packets.extend(read(witness))
        lost = rig.stats["sends_timed_out"] + rig.stats["sends_dropped_overload"]
        return len(packets) + lost == 1500

    slow_down("8bit")
    rig.sender.send(rig.to(LIVE, *[FULL] * 1500))
    await until(lambda: rig.stats["send_timeouts"])
    slow_down("50mbit")
    with Machine().bind(socket.SOCK_DGRAM, rig.segment.ip(SENDER), 0) as other:
        other.sendto(b"", (rig.segment.ip(LIVE), PORT + 1))  # the queue then notices its new rate

    await until(is_accounted_for)


async def test_a_link_without_neighbors_gets_one_syn_for_each_address(rig):
    def connections_opened():
        lines = Path("/proc/thread-self/net/snmp").read_text().splitlines()
        names, values = (line.split() for line in lines if line.startswith("Tcp:"))
        return int(values[names.index("ActiveOpens")])

    ip("tuntap add tun0 mode tun", "address add 10.8.0.2/24 dev tun0", "link set tun0 up")
    await rig.rebind("::")
    fill_buffer(rig)
    before = connections_opened()

    rig.sender.send([(b"ping", ("10.8.0.1", PORT))] * 20)

    assert connections_opened() == before + 1


def refuse(*_):
    raise OSError(errno.EAFNOSUPPORT, "forbidden by a sandbox")


@pytest.mark.parametrize(
    ("name", "replacement"),
    [("gossip.system.netlink.ask", refuse), ("fcntl.ioctl", refuse), ("sys.platform", "darwin")],
    ids=["no netlink", "no SIOCOUTQ", "macOS"],
)
async def test_other_systems_leave_every_packet_to_the_kernel(rig, monkeypatch, name, replacement):
    monkeypatch.setattr("gossip.driver.unresolved.HELD_LIMIT", 0)  # a held packet would be lost
    late = rig.late_witness()

    with monkeypatch.context() as patch:
        patch.setattr(name, replacement)
        rig.sender.send(rig.to(LATE, *[FULL] * 60))
    rig.speak(late)

    assert await received(late, 60) == [FULL] * 60
    assert not rig.stats
