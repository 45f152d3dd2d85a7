"""Lets ``gossip validate`` see another machine's addresses."""

import errno
from ipaddress import ip_interface

from gossip.system.interfaces import UP, InterfaceAddress

ONLY_IPV4 = ("127.0.0.1/8",)
TWO_NETWORKS = ("127.0.0.1/8", "10.1.0.2/24", "10.2.0.2/24")
A_MAC = ()
"""Its addresses cannot be listed."""


def imitate_network(monkeypatch, addresses):
    """Give this process these addresses, and no default route."""

    def connect(*_):
        raise OSError(errno.ENETUNREACH, "Network is unreachable")

    listed = [InterfaceAddress(f"eth{n}", UP, ip_interface(one)) for n, one in enumerate(addresses)]
    monkeypatch.setattr("socket.socket.connect", connect)
    for module in ("agent.daemon.dry_run", "gossip.system.sockets"):
        monkeypatch.setattr(f"{module}.interface_addresses", lambda: listed)
