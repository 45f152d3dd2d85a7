"""Settings for TLS between agents.

Servers accept forwarded requests on one port (`agent.forward`). A server is verified if the
configured CA signed its certificate for ``server.<datacenter>.<domain>``. This is Consul's rule for
``verify_server_hostname``. Tokens are sent only to verified servers; see `agent.forward.trust`.

`agent.tls.contexts` loads the certificates, and is imported only if some are configured.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.config.blocks import TlsSettings

if TYPE_CHECKING:
    from collections.abc import Iterator

    from agent.config.schema import AgentConfig

__all__ = ["TLS_ONLY", "TlsSettings", "server_name", "tls_problems", "token_warnings"]

TLS_ONLY = "This server takes TLS only: set verify_outgoing"
"""The response to a plain connection when TLS is required."""


def tls_problems(config: AgentConfig) -> Iterator[tuple[str, str]]:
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


def token_warnings(config: AgentConfig) -> Iterator[str]:
    """Warn if configured tokens will not be sent because servers are not verified."""
    tokens = [config.acl_token, config.acl_agent_token]
    tokens += [service.token for service in config.services]
    tokens += [check.token for check in config.checks]
    tokens += [plan.token for plan in config.watches]
    if any(tokens) and not config.tls.verify_server_hostname:
        yield (
            "tokens are configured and not sent to any server: that needs verify_server_hostname and "
            "ca_file here, and cert_file and key_file on the servers"
        )


def server_name(datacenter: str, domain: str) -> str:
    """Return the name required in the certificate of a datacenter's servers."""
    return f"server.{datacenter}.{domain.strip('.')}"
