"""The settings of the DNS interface.

Releases without DNS accepted any value for them. So a bad one is ignored with a warning.
"""

# ruff: noqa: FBT003 - the first argument of `setting` is the default

import re
from dataclasses import dataclass
from functools import cached_property
from typing import Any
lazy from collections.abc import Mapping

from agent.config.declaration import setting
from agent.durations import parse_duration

__all__ = ["MAX_UDP", "PLAIN_UDP", "DnsConfig", "is_dns_key", "is_domain", "parse_ttl"]

PLAIN_UDP = 512
"""Bytes in a UDP response that every client accepts, even without EDNS."""
MAX_UDP = 65_507
"""Bytes in the largest UDP datagram over IPv4."""


def _soa(name: str, default: int, text: str) -> Any:
    return setting(default, text, spellings=(f"dns_config.soa.{name}",))


@dataclass(frozen=True, kw_only=True)
class DnsConfig:
    """How DNS queries are answered."""

    allow_stale: bool = setting(
        True, "Let any server answer, and the agent's cache if no server does."
    )
    max_stale: float = setting(87_600 * 3600.0, "Greatest age of such an answer.")
    use_cache: bool = setting(
        False, "Keep every name current with a blocking query, not only those that are asked often."
    )
    cache_max_age: float = setting(
        0.0, "With `use_cache`, ask again if an answer is this old. 0 means no limit."
    )
    only_passing: bool = setting(False, "Also leave out instances that have a warning.")
    node_ttl: float = setting(0.0, "TTL of the names of nodes, members and addresses.")
    service_ttl: Mapping[str, str] = setting(
        {}, 'TTL by service, such as `{"web": "30s", "db*": "10s", "*": "5s"}`. The longest wins.'
    )
    # The default is high for clients that do not retry over TCP, such as HAProxy.
    max_udp_size: int = setting(
        MAX_UDP, "Most bytes in a response over UDP, whatever size the client offers. At least 512."
    )
    udp_answer_limit: int = setting(3, "Most records in an answer of 512 bytes.")
    a_record_limit: int = setting(0, "Most A or AAAA records in any answer. 0 means no limit.")
    enable_truncate: bool | None = setting(
        None,
        "Mark trimmed answers as truncated, so that clients ask again over TCP. If unset, all are"
        " marked except those that `udp_answer_limit` trims for a client without EDNS.",
    )
    enable_additional_node_meta_txt: bool = setting(
        True, "Add the metadata of nodes as additional TXT records."
    )
    soa_min_ttl: int = _soa("min_ttl", 0, "Seconds for which resolvers keep a negative answer.")
    soa_refresh: int = _soa("refresh", 3600, "Refresh time in the SOA record, seconds.")
    soa_retry: int = _soa("retry", 600, "Retry time in the SOA record, seconds.")
    soa_expire: int = _soa("expire", 86_400, "Expiry time in the SOA record, seconds.")

    @property
    def may_be_stale(self) -> bool:
        """Whether stale answers are allowed."""
        return self.allow_stale and self.max_stale > 0

    @property
    def udp_size(self) -> int:
        """`max_udp_size`, or the nearest size that DNS allows."""
        return min(max(self.max_udp_size, PLAIN_UDP), MAX_UDP)

    def ttl_of(self, service: str) -> float:
        """Return the TTL of a service, given in lower case."""
        if service in self._ttls:
            return self._ttls[service]
        prefixes = [key for key in self._ttls if key[-1:] == "*" and service.startswith(key[:-1])]
        return self._ttls[max(prefixes, key=len)] if prefixes else 0.0

    @cached_property
    def _ttls(self) -> dict[str, float]:
        read = {key.lower(): parse_ttl(text) for key, text in self.service_ttl.items()}
        return {key: ttl for key, ttl in read.items() if ttl is not None}


def is_dns_key(key: str) -> bool:
    """Whether a dotted key of a file is one that releases without DNS accepted with any value."""
    return key.partition(".")[0] == "dns_config" or key in {
        "addresses.dns",
        "alt_domain",
        "acl.tokens.dns",
    }


def is_domain(text: str) -> bool:
    """Whether names can be served under a domain. Half of a name's length is left for them."""
    return len(text) < 128 and bool(
        re.fullmatch(r"\.?([\w-]{1,63}\.)*[\w-]{1,63}\.?", text, re.ASCII)
    )


def parse_ttl(text: str) -> float | None:
    """Return a TTL in seconds, or None if the text is not a duration."""
    try:
        return parse_duration(text)
    except ValueError:
        return None
