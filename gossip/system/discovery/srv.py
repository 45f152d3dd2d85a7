"""``dnssrv+NAME``: the hosts and ports of SRV records (RFC 2782). Everything here blocks.

Priorities and weights are ignored, since a member joins all addresses of a seed.
"""

from io import StringIO
from pathlib import Path

import dns.exception
import dns.inet
import dns.name
import dns.resolver
from dns.rdataclass import IN
from dns.rdatatype import AAAA, SRV, A
lazy from dns.message import Message

from gossip.wire.address import join_host_port

__all__ = ["included_ips", "srv_hosts"]

RESOLV_CONF = Path("/etc/resolv.conf")
TIMEOUT = 10.0
"""Seconds for all name servers and search domains together."""


def srv_hosts(name: str) -> list[str]:
    """Return ``host:port`` for each record. The host is an IP address if the answer includes one.

    Raises:
        OSError: the name has no usable record, or no server answers.
    """
    try:
        answer = _resolver().resolve(name, SRV, search=True, lifetime=TIMEOUT)
    except dns.resolver.NXDOMAIN:
        raise OSError("the name does not exist") from None
    except dns.resolver.NoAnswer:
        raise OSError("the name has no SRV record") from None
    except dns.exception.Timeout:
        raise OSError(f"no name server answered within {TIMEOUT:g}s") from None
    except dns.exception.DNSException as error:
        raise OSError(str(error)) from None
    hosts = []
    for record in answer:
        if record.port and record.target != dns.name.root:
            found = included_ips(answer.response, record.target) or [record.target.to_text()]
            hosts += [join_host_port(host, record.port) for host in found]
    if not hosts:
        raise OSError("no SRV record has a host and a port")
    return hosts


def _resolver() -> dns.resolver.Resolver:
    """Read resolv.conf anew, because it may be written after a machine's start.

    Like the C library, skip a name server that is no IP address. dnspython would reject the file.
    If none is left, ask this machine, as the C library does.
    """
    try:
        text = RESOLV_CONF.read_text("utf-8", "replace")
    except OSError as error:
        raise OSError(f"cannot read {RESOLV_CONF}: {error.strerror}") from None
    lines = []
    has_server = False
    for line in text.splitlines():
        match line.split():
            case ["nameserver", server, *_]:
                if not dns.inet.is_address(server):
                    continue
                has_server = True
        lines.append(line)
    if not has_server:
        lines.append("nameserver 127.0.0.1")
    resolver = dns.resolver.Resolver(configure=False)
    resolver.read_resolv_conf(StringIO("\n".join(lines)))
    return resolver


def included_ips(message: Message, host: dns.name.Name) -> list[str]:
    """Return the IP addresses that a response has for a host."""
    return [
        record.address
        for section in (message.answer, message.additional)
        for kind in (A, AAAA)
        for record in message.get_rrset(section, host, IN, kind) or ()
    ]
