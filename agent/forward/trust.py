"""Trust rules: members may exchange requests, but only verified servers receive tokens.

A peer is a member if it has a pool's key or, in a pool without a key, a member's address. Any
member can claim to be a server in its tags. Tokens are therefore sent only over TLS, to a peer with
a server certificate.

Keys follow the gossip layer, also during rotation: the primary key seals, and any installed key
opens. While encryption is being rolled out (``encrypt_verify_incoming`` or ``_outgoing`` off),
unsealed requests are still accepted or sent.
"""

from urllib.parse import unquote_plus

from gossip.events import MemberStatus
lazy from agent.pools.servers import Servers
lazy from agent.tls.contexts import Tls
lazy from gossip.aio import Cluster

__all__ = [
    "NOT_FOR_YOU",
    "believes_address",
    "explain_refusal",
    "may_send_token",
    "opening_keys",
    "sealing_key",
    "without_token",
]

NOT_FOR_YOU = "This port answers members of the pool only"
"""How a server's refusal of a peer begins. `explain_refusal` matches it, also in other releases."""


def may_send_token(tls: Tls | None) -> bool:
    """Whether a token may be sent on a connection with these TLS settings."""
    return tls is not None and tls.proves_servers


def without_token(target: str) -> str:
    """Remove ``?token=`` from a request target. Tokens are only forwarded in a header."""
    path, mark, query = target.partition("?")
    if "=" not in query:
        return target
    pairs = query.split("&")
    kept = [pair for pair in pairs if unquote_plus(pair.partition("=")[0]) != "token"]
    return path + mark + "&".join(kept) if kept else path


def sealing_key(cluster: Cluster, *, secret: bool = False) -> bytes | None:
    """Return the key that seals requests to this pool's servers, or None to send unsealed.

    A `secret` request is sealed even while encryption is being rolled out. For such a request, None
    means that it cannot be sent.
    """
    keys = cluster.gossip_keys()
    if not keys or not (secret or cluster.config.verify_outgoing):
        return None
    return keys[0]


def opening_keys(servers: Servers) -> tuple[bytes, ...]:
    """Return every key that proves membership, in the order to try them."""
    return tuple(dict.fromkeys(key for pool in servers.clusters for key in pool.gossip_keys()))


def believes_address(servers: Servers, ip: str) -> bool:
    """Whether an unsealed request from this address is accepted."""
    return any(
        not cluster.gossip_keys() or not cluster.config.verify_incoming
        for cluster in servers.clusters_with(ip)
    )


def explain_refusal(refusal: str, cluster: Cluster) -> str:
    """Return a server's refusal, with the true cause if this agent is leaving the server's pool.

    The server sees only an address without a member, and suspects NAT. It cannot know better: a
    member that has left may have had the address of a real NAT.
    """
    before, found, _advice = refusal.partition(NOT_FOR_YOU)
    if found and cluster.local_member().status in {MemberStatus.LEAVING, MemberStatus.LEFT}:
        return f"{before}{NOT_FOR_YOU}, and this agent is leaving it"
    return refusal
