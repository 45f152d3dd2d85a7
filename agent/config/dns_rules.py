"""Warnings about the DNS settings."""

lazy from collections.abc import Iterator

from agent.config.addresses import UNIX, bind_problem
from agent.config.dns import MAX_UDP, PLAIN_UDP, is_domain, parse_ttl
lazy from agent.config.derived import UncheckedConfig

__all__ = ["dns_warnings"]


def dns_warnings(config: UncheckedConfig) -> Iterator[str]:
    """Yield a warning for each setting of the DNS interface that is ignored or adjusted."""
    if config.ports.dns < 0:
        return
    settings = config.dns_config
    if settings.udp_size != settings.max_udp_size:
        yield (
            f"dns_config.max_udp_size: {settings.max_udp_size} is not between {PLAIN_UDP} and"
            f" {MAX_UDP}; using {settings.udp_size}"
        )
    for key, text in settings.service_ttl.items():
        if parse_ttl(text) is None:
            yield f'dns_config.service_ttl: {key!r} is ignored: {text!r} is not a duration such as "5s"'
    for key, domain in (("domain", config.domain), ("alt_domain", config.alt_domain)):
        if (domain or key == "domain") and not is_domain(domain):
            yield f"no DNS is served under {key}: {domain!r} is not a domain such as consul."
    for place in config.addresses.dns.split():
        if problem := bind_problem(place, "ports.dns"):
            yield f"no DNS is served at one of addresses.dns: {problem}"
    if not config.addresses.dns and all(p.startswith(UNIX) for p in config.client_addr.split()):
        yield "no DNS is served, because client_addr has no IP address: set addresses.dns"
