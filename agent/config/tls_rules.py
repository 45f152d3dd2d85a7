"""Validation of the TLS settings."""

import re
from ipaddress import ip_address
lazy from collections.abc import Iterator

from agent.config.addresses import UNIX, bind_problem
lazy from agent.config.blocks import HttpsSettings
lazy from agent.config.derived import UncheckedConfig

__all__ = [
    "https_address_obstacle",
    "https_obstacle",
    "https_warnings",
    "tls_problems",
    "token_warnings",
]


def tls_problems(config: UncheckedConfig) -> Iterator[tuple[str, str]]:
    """Yield the key and a reason for each setting that lacks a prerequisite. Reads no files."""
    tls = config.tls
    if tls.cert_file and not tls.key_file:
        yield "tls.cert_file", "needs key_file"
    if tls.key_file and not tls.cert_file:
        yield "tls.key_file", "needs cert_file"
    for key in ("verify_incoming", "verify_outgoing", "verify_server_hostname"):
        if getattr(tls, key) and not tls.has_ca:
            yield f"tls.{key}", "needs ca_file or ca_path"
    if tls.verify_incoming and not tls.cert_file:
        yield "tls.verify_incoming", "needs cert_file and key_file"


def token_warnings(config: UncheckedConfig) -> Iterator[str]:
    """Warn if configured tokens will not be sent because servers are not verified."""
    tokens = [config.acl_token, config.acl_agent_token, config.acl_dns_token]
    tokens += [service.token for service in config.services]
    tokens += [check.token for check in config.checks]
    tokens += [plan.token for plan in config.watches]
    if any(tokens) and not config.tls.verify_server_hostname:
        yield (
            "tokens are configured and not sent to any server: that needs verify_server_hostname and "
            "ca_file here, and cert_file and key_file on the servers"
        )


def https_obstacle(https: HttpsSettings) -> str:
    """Return why HTTPS cannot be served with these settings, or "". Reads no files."""
    if https.malformed:
        return https.malformed
    if not (https.cert_file and https.key_file):
        return "ports.https needs cert_file and key_file"
    if https.verify_incoming and not (https.ca_file or https.ca_path):
        return "verifying clients needs ca_file or ca_path"
    return ""


def https_address_obstacle(config: UncheckedConfig) -> str:
    """Return why HTTPS cannot be served at the configured addresses, or ""."""
    for place in config.addresses.https.split():
        if problem := bind_problem(place, "ports.https"):
            return f"addresses.https: {problem}"
    return "" if config.https_binds else "it needs an IP address in addresses.https"


def https_warnings(config: UncheckedConfig) -> Iterator[str]:
    """Warn about HTTPS settings that protect less than they seem to."""
    https = config.https
    is_known = re.fullmatch(r"|tls_auto|(tlsv?)?1[._]?[012]", https.min_version.lower())
    if not (is_known or https.needs_tls_13):
        yield "tls.https.tls_min_version is unknown, so TLS 1.2 is accepted: use TLSv1_2 or TLSv1_3"
    if config.ports.https < 0:
        # Values that the server port has too may be meant for that port alone.
        own_certificate = https.cert_file not in {"", config.tls.cert_file}
        own_verification = https.verify_incoming and not config.tls.verify_incoming
        if config.addresses.https or own_certificate or own_verification:
            yield "the settings for HTTPS have no effect without ports.https"
    elif https.verify_incoming and config.http_tokens is None:
        for bind in config.http_binds:
            if not bind.startswith(UNIX) and not ip_address(bind).is_loopback:
                yield (
                    f"plain HTTP at {bind} asks for no client certificate:"
                    " set addresses.http to 127.0.0.1, or ports.http to -1"
                )
