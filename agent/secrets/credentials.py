"""Which headers carry credentials (never logged or shown), and which tokens may be sent."""

from hashlib import sha256
lazy from collections.abc import Iterable, Iterator

from agent.flags import looks_secret

__all__ = ["MAX_TOKEN", "TOKENS", "can_be_sent", "credentials", "digest"]

TOKENS = (
    "acl_token",
    "acl_agent_token",
    "acl_agent_master_token",
    "acl_master_token",
    "acl_replication_token",
)
"""The settings that hold ACL tokens."""

MAX_TOKEN = 8 * 1024
"""Largest token in bytes, equal to the HTTP interface's header limit."""
_NAMES = frozenset({"authorization", "cookie", "proxy-authorization"})


def credentials(headers: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Yield the values of credential headers, with and without a scheme such as ``Bearer``."""
    for name, value in headers:
        if name.lower() in _NAMES or looks_secret(name):
            yield value
            if after := value.partition(" ")[2].strip():
                yield after


def can_be_sent(token: str) -> bool:
    """Whether a token is printable and short enough for a request header."""
    return token.isprintable() and len(token.encode("utf-8", "surrogateescape")) <= MAX_TOKEN


def digest(token: str) -> bytes:
    """Hash a token. Comparing digests leaks nothing about the token through timing."""
    return sha256(token.encode("utf-8", "surrogatepass")).digest()
