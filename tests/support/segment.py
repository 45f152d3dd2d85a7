"""Machines on one Ethernet segment: network namespaces on a bridge, with real ARP.

For tests that `tests.support.own_network` runs. Their own namespace is the switch. A socket stays
on the machine where it was made, so the test and its event loop must be on the sender's.
"""

import json
import os
import subprocess
import time
from contextlib import ExitStack, contextmanager

from simulations.local.namespace import system_call, unshare
from tests.support.own_network import ip

_NETWORK = 0x4000_0000


def _enter(namespace):
    system_call("setns", namespace, _NETWORK)


def _current_namespace():
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def _wait_for(command, is_ready):
    """Wait for a kernel thread. Until it has run, packets are lost, and a busy machine delays it."""
    deadline = time.monotonic() + 30
    while not is_ready(json.loads(subprocess.check_output(f"ip -json -details {command}".split()))):
        assert time.monotonic() < deadline, command
        time.sleep(0.002)


def _forwards(ports):
    return ports[0]["linkinfo"]["info_slave_data"]["state"] == "forwarding"


class Segment:
    """Machine N has the address `ip(N)` on its eth0. An address without a machine is a dead one."""

    def __init__(self, version):
        self.version = version
        self._switch = _current_namespace()
        self._machines = {}
        ip("link add br0 type bridge mcast_snooping 0", "link set br0 up")

    def ip(self, number):
        return f"10.9.0.{number}" if self.version == 4 else f"fd09::{number:x}"

    def add(self, number, *, addresses=None):
        """Plug in a machine. It has the addresses of these numbers, by default its own."""
        with self._inside(self._switch):
            unshare(_NETWORK)
            self._machines[number] = _current_namespace()
            _enter(self._switch)
            namespace = f"/proc/{os.getpid()}/fd/{self._machines[number]}"
            ip(
                f"link add p{number} type veth peer name eth0 netns {namespace}",
                f"link set p{number} master br0 up",
            )
        with self.on(number):
            # Without a link-local address, IPv6 sends little by itself.
            ip("link set lo up", "link set eth0 addrgenmode none", "link set eth0 up")
            _wait_for("link show eth0", lambda links: links[0]["operstate"] == "UP")
            self.configure([number] if addresses is None else addresses)
        with self._inside(self._switch):
            _wait_for(f"link show p{number}", _forwards)

    def configure(self, numbers):
        """Give the current machine these addresses."""
        suffix = "/24 dev eth0" if self.version == 4 else "/64 dev eth0 nodad"
        ip(*(f"address add {self.ip(number)}{suffix}" for number in numbers))
        wanted = {self.ip(number) for number in numbers}
        _wait_for(
            f"-{self.version} route show table local",
            lambda routes: wanted <= {route["dst"] for route in routes},
        )

    def prolong_resolution(self):
        """Let the current machine wait ten minutes for an answer, so that no test outlasts it."""
        table = "arp_cache" if self.version == 4 else "ndisc_cache"
        ip(f"ntable change name {table} dev eth0 retrans 600000")

    def cut_power(self, number):
        with self._inside(self._switch):
            ip(f"link set p{number} nomaster")

    def restore_power(self, number):
        with self._inside(self._switch):
            ip(f"link set p{number} master br0")

    def on(self, number):
        """Run a block on a machine. Threads that start in it stay there."""
        return self._inside(self._machines[number])

    @contextmanager
    def _inside(self, namespace):
        with ExitStack() as stack:
            before = _current_namespace()
            stack.callback(os.close, before)
            stack.callback(_enter, before)
            _enter(namespace)
            yield

    def close(self):
        """Delete the links, and with them their entries in the kernel's shared neighbor table."""
        ip(*(f"link delete p{number}" for number in self._machines), "link delete br0")
        for namespace in (*self._machines.values(), self._switch):
            os.close(namespace)
