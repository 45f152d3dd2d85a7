"""Warnings about protections that a reload turns off.

A missing file looks like a deliberate change. The reload applies it, since that is also the way back
from each protection.
"""

lazy from collections.abc import Iterator

lazy from agent.config.derived import UncheckedConfig

__all__ = ["openings"]


def openings(old: UncheckedConfig, new: UncheckedConfig) -> Iterator[str]:
    """Yield a warning for each protection that `old` has and `new` lacks."""
    yield from _between_agents(old, new)
    if old.ports.https >= 0:
        if old.https.verify_incoming and not new.https.verify_incoming:
            yield "verify_incoming is now off for HTTPS: its clients need no certificate"
        if old.https.needs_tls_13 and not new.https.needs_tls_13:
            yield "tls_min_version is now lower: HTTPS accepts TLS 1.2"
    if old.rpc_addr and old.rpc_auth and not new.rpc_auth:
        yield "rpc_auth is now off: clients of Serf's RPC need no key"
    blocked = new.http_config.block_endpoints
    if opened := [path for path in old.http_config.block_endpoints if not path.startswith(blocked)]:
        yield f"http_config.block_endpoints no longer has {', '.join(opened)}"
    if old.strict_merge and not new.strict_merge:
        yield "strict_merge is now off: members that it refused can join"


def _between_agents(old: UncheckedConfig, new: UncheckedConfig) -> Iterator[str]:
    if old.server and old.ports.server >= 0:
        if old.tls.cert_file and not new.tls.cert_file:
            yield "TLS is now off at the server port: its clients need no certificate"
        elif old.tls.verify_incoming and not new.tls.verify_incoming:
            yield "verify_incoming is now off at the server port: its clients need no certificate"
    if old.tls.calls and not new.tls.calls:
        yield "TLS is now off for requests to servers"
    elif old.tls.verify_server_hostname and not new.tls.verify_server_hostname:
        yield "verify_server_hostname is now off: any certificate of the CA passes as a server's"
