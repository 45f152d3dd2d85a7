"""Who is trusted with what: members with requests, and proved servers also with tokens.

A member is whoever holds a key of a pool, or, where a pool has none, has the address of one. That does not
make it a server: the tags that say so are its own word, and every member has the gossip key. A token acts
with the rights of its owner, so it travels only over TLS to a server whose certificate names a server.

The rules for members are those of the gossip layer, and follow its keys while they are rotated: what a pool encrypts
is sealed here with its primary key, whatever key it accepts opens an envelope, and while encryption is
rolled out (``encrypt_verify_incoming`` or ``_outgoing`` off) the clear is still taken or sent.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import unquote_plus

if TYPE_CHECKING:
    from agent.pools.servers import Servers
    from agent.tls.contexts import Tls
    from gossip.aio import Cluster

__all__ = ["believes_address", "may_send_token", "opening_keys", "sealing_key", "without_token"]


def may_send_token(tls: Tls | None) -> bool:
    """Whether a token may travel over a connection that is made with these certificates."""
    return tls is not None and tls.proves_servers


def without_token(target: str) -> str:
    """A request target without ``?token=``: tokens travel in a header, or not at all."""
    path, mark, query = target.partition("?")
    if "=" not in query:
        return target
    pairs = query.split("&")
    kept = [pair for pair in pairs if unquote_plus(pair.partition("=")[0]) != "token"]
    return path + mark + "&".join(kept) if kept else path


def sealing_key(cluster: Cluster, *, secret: bool = False) -> bytes | None:
    """The key that requests to servers of this pool are sealed with; None sends them in the clear.

    Args:
        cluster: our member of the pool.
        secret: the request must not travel in the clear: it is sealed also while encryption is rolled
            out, and None means that it cannot be sent.
    """
    keyring = cluster.node.keyring
    if not keyring or not (secret or cluster.config.verify_outgoing):
        return None
    return keyring.primary


def opening_keys(servers: Servers) -> tuple[bytes, ...]:
    """Every key that proves membership, in the order in which they are tried."""
    rings = (cluster.node.keyring for cluster in servers.clusters)
    return tuple(dict.fromkeys(key for ring in rings if ring for key in ring.keys))


def believes_address(servers: Servers, ip: str) -> bool:
    """Whether a request in the clear from this address is answered."""
    return any(
        not cluster.node.keyring or not cluster.config.verify_incoming
        for cluster in servers.clusters_with(ip)
    )
