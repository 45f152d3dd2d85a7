"""One network namespace per agent, with this process's namespace as the router.

::

    namespace of agent 1                 namespace of this process
    eth0 10.77.0.1 ------ veth pair ------ m1 --+         `nftables` filters forwarded packets
    namespace of agent 2                        +-- router
    eth0 10.77.0.2 ------ veth pair ------ m2 --+-- faults0, the relay's, while packets are to be
                                                    delayed, reordered or duplicated

The kernel removes a namespace and its interfaces once no process or open file refers to it, so no
cleanup is needed.

A dead machine loses its TCP connections, which needs a kernel with ``CONFIG_INET_DIAG_DESTROY``. A
peer learns of the loss only when it sends something to the restarted machine. Network settings that
a step has made stay. The command of a ``run`` or ``expect`` step goes on, cut off from the other
nodes, unless a power cut kills it.
"""

import asyncio
import contextlib
import os
import subprocess
from pathlib import Path

from simulations.local.namespace import enter_namespace, system_call, unshare

__all__ = ["GATEWAY", "RELAY_DEVICE", "TUN", "Machine", "Router"]

RELAY_DEVICE = "faults0"
TUN = "/dev/net/tun"
"""The device from which the relay reads packets."""
RELAY_QUEUE = 20_000
"""Packets that may wait for the relay to read them. One burst overflows the kernel's default of 500."""
MAX_MACHINES = 250 * 250
GATEWAY = "10.77.255.254"
"""The address from which the router itself reaches a machine."""
_NETWORK = "10.77.0.0/16"
_RELAY_TABLE = "77"
_RELAY_RULE = f"not iif {RELAY_DEVICE} to {_NETWORK} lookup {_RELAY_TABLE} priority 1000"
_NEW_NETWORK = 0x4000_0000
_SENT_DROPS_COLUMN = 11
_OPEN_STATES = ("established", "fin-wait-1", "close-wait", "last-ack", "closing")
"""The states of a TCP connection that has yet to tell its peer something."""


class Router:
    """The network between machines: this process's namespace."""

    def __init__(self) -> None:
        self._machines = 0
        self._relaying = False
        self._earlier_drops: int | None = None
        """What the relay's interface dropped before its first use: the kernel's own IPv6 packets."""

    @staticmethod
    def open() -> Router | None:
        """Call `create`, but return None if not permitted."""
        try:
            return Router.create()
        except OSError:
            return None

    @staticmethod
    def create() -> Router:
        """Become the router, or raise the system's refusal as OSError. Call before starting threads."""
        enter_namespace(keep_user=True)
        # Relayed packets arrive on another interface, and some have the router's own address.
        relayed = ("conf/all/rp_filter=0", "conf/default/rp_filter=0", "conf/all/accept_local=1")
        for switch in ("ip_forward=1", *relayed):
            name, _, value = switch.partition("=")
            Path(f"/proc/sys/net/ipv4/{name}").write_text(value)
        return Router()

    async def new_machine(self) -> Machine:
        """Create a machine with a new address.

        Raises:
            OSError: the system refuses, or there is no ``ip`` command.
        """
        self._machines += 1
        number = self._machines
        return await asyncio.to_thread(Machine, number)

    def make_relay_device(self) -> None:
        """Make the interface that the relay attaches to; raises OSError when the system refuses."""
        _ip(
            f"tuntap add dev {RELAY_DEVICE} mode tun",
            f"link set {RELAY_DEVICE} txqueuelen {RELAY_QUEUE} up",
            f"route add {_NETWORK} dev {RELAY_DEVICE} table {_RELAY_TABLE}",
        )

    async def relay(self, *, on: bool) -> None:
        """Send all packets through the relay, or none."""
        if on and self._earlier_drops is None:
            self._earlier_drops = _dropped_by(RELAY_DEVICE)
        if on is not self._relaying:
            self._relaying = on
            await asyncio.to_thread(_ip, f"rule {'add' if on else 'del'} {_RELAY_RULE}")

    def dropped_before_relay(self) -> int:
        """Return how many packets the kernel dropped because the relay did not read them in time."""
        if self._earlier_drops is None:
            return 0
        return _dropped_by(RELAY_DEVICE) - self._earlier_drops


class Machine:
    """A network namespace with an address. The constructor blocks for a few milliseconds."""

    def __init__(self, number: int) -> None:
        if not 0 < number <= MAX_MACHINES:
            raise OSError(f"machine {number}: there are addresses for {MAX_MACHINES}")
        self.address = f"10.77.{(number - 1) // 250}.{(number - 1) % 250 + 1}"
        self.namespace = _new_namespace()
        outside = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        try:
            _ip(
                "link set lo up",
                f"link add eth0 type veth peer name m{number} netns /proc/{os.getpid()}/fd/{outside}",
                f"addr add {self.address}/32 dev eth0",
                "link set eth0 up",
                f"route add {GATEWAY} dev eth0",
                f"route add default via {GATEWAY}",
                inside=self,
            )
        except OSError:
            self.close()
            raise
        finally:
            os.close(outside)
        _ip(
            f"addr add {GATEWAY}/32 dev m{number}",
            f"link set m{number} up",
            f"route add {self.address} dev m{number}",
        )

    def drop_connections(self) -> None:
        """Destroy the TCP connections to other machines, with their buffers. Raises OSError.

        The sockets of killed processes would otherwise send their data, and then close politely.
        Drop the machine's packets first, or its peers are told.
        """
        self._sockets("--kill", "state", "connected")
        # ss succeeds even if the kernel cannot destroy sockets.
        if self._sockets(*(word for state in _OPEN_STATES for word in ("state", state))):
            raise OSError("this kernel cannot destroy sockets: it lacks CONFIG_INET_DIAG_DESTROY")

    def _sockets(self, *arguments: str) -> str:
        """Run ``ss`` inside the namespace, for the connections to other machines."""
        others = f"dst {_NETWORK} and not dst {self.address}"
        command = ["ss", "--tcp", "--numeric", "--no-header", *arguments, others]
        return _run(command, inside=self).strip()

    def enter(self) -> None:
        """Move the calling thread, or a child before exec, into this namespace."""
        system_call("setns", self.namespace, _NEW_NETWORK)

    def close(self) -> None:
        """Release the namespace. It disappears when its last process exits."""
        os.close(self.namespace)


def _new_namespace() -> int:
    """Create a network namespace and return its descriptor. Other threads are unaffected."""
    ours = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    try:
        unshare(_NEW_NETWORK)
        try:
            # Allow ports below 1024 without root. The setting belongs to the new namespace.
            with contextlib.suppress(OSError):  # not every kernel has it
                Path("/proc/sys/net/ipv4/ip_unprivileged_port_start").write_text("0")
            return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        finally:
            system_call("setns", ours, _NEW_NETWORK)
    finally:
        os.close(ours)


def _dropped_by(device: str) -> int:
    """Return how many outgoing packets an interface of this namespace has dropped. Raises OSError."""
    # /sys would show the namespace in which it was mounted.
    for line in Path("/proc/thread-self/net/dev").read_text().splitlines():
        name, _, counters = line.partition(":")
        if name.strip() == device:
            return int(counters.split()[_SENT_DROPS_COLUMN])
    raise OSError(f"there is no interface {device}")


def _ip(*commands: str, inside: Machine | None = None) -> None:
    """Run commands of iproute2."""
    _run(["ip", "-batch", "-"], "\n".join(commands), inside=inside)


def _run(command: list[str], text: str = "", *, inside: Machine | None) -> str:
    done = subprocess.run(
        command,
        input=text,
        text=True,
        capture_output=True,
        check=False,
        preexec_fn=None if inside is None else inside.enter,
    )
    if done.returncode:
        raise OSError(f"{command[0]}: {done.stderr.strip()}")
    return done.stdout
