"""Settings for TLS between agents.

Servers accept forwarded requests on one port (`agent.forward`). A server is verified if the
configured CA signed its certificate for ``server.<datacenter>.<domain>``. This is Consul's rule for
``verify_server_hostname``. Tokens are sent only to verified servers; see `agent.forward.trust`.

`agent.tls.contexts` loads the certificates, and is imported only if some are configured.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from agent.config.schema import AgentConfig

__all__ = ["TLS_ONLY", "TlsSettings", "server_name", "tls_problems", "token_warnings"]

TLS_ONLY = "This server takes TLS only: set verify_outgoing"
"""The response to a plain connection when TLS is required."""


@dataclass(frozen=True, kw_only=True)
class TlsSettings:
    """The settings of the server port, named after Consul's."""

    ca_file: str = ""
    """PEM file with the CAs that sign the certificates of agents."""
    ca_path: str = ""
    """Directory of such files; `ca_file` takes precedence."""
    cert_file: str = ""
    """PEM file with our certificate, followed by any intermediate certificates."""
    key_file: str = ""
    """PEM file with its private key, without a password."""
    verify_incoming: bool = False
    """Require TLS and a certificate signed by the CA. Otherwise plain TCP is accepted too."""
    verify_outgoing: bool = False
    """Connect to servers with TLS only, and check that the CA signed their certificate."""
    verify_server_hostname: bool = False
    """Also check that the certificate names a server of its datacenter.

    Implies `verify_outgoing`.
    """

    @property
    def calls(self) -> bool:
        """Whether our connections to servers use TLS."""
        return self.verify_outgoing or self.verify_server_hostname

    @property
    def has_ca(self) -> bool:
        """Whether a CA is configured."""
        return bool(self.ca_file or self.ca_path)

    @property
    def has_files(self) -> bool:
        """Whether there are certificates to read."""
        return self.has_ca or bool(self.cert_file)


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
