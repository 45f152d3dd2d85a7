"""Validation of the TLS settings."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from agent.config.derived import UncheckedConfig

__all__ = ["tls_problems", "token_warnings"]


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
