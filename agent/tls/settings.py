"""TLS between agents: its settings, and the name by which a server is proved.

Servers take requests of other agents on one port (`agent.forward`). A server is proved when its certificate
is signed by the configured CA and names ``server.<datacenter>.<domain>``, which is Consul's rule for
``verify_server_hostname``. Only a proved server is sent tokens, see `agent.forward.trust`.

`agent.tls.contexts` reads the certificates; it is imported only where some are configured.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from agent.config.schema import AgentConfig

__all__ = ["TLS_ONLY", "TlsSettings", "server_name", "tls_problems", "token_warnings"]

TLS_ONLY = "This server takes TLS only: set verify_outgoing"
"""What a client without TLS is told where it is required."""


@dataclass(frozen=True, kw_only=True)
class TlsSettings:
    """The settings of the server port, named after Consul's."""

    ca_file: str = ""
    """PEM file with the CAs that sign the certificates of agents."""
    ca_path: str = ""
    """Directory of such files; `ca_file` takes precedence."""
    cert_file: str = ""
    """PEM file with our certificate, followed by those between it and the CA."""
    key_file: str = ""
    """PEM file with its private key, without a password."""
    verify_incoming: bool = False
    """Take only connections with TLS and a certificate of the CA; otherwise plain ones are taken too."""
    verify_outgoing: bool = False
    """Connect to servers with TLS only, and check that the CA signed their certificate."""
    verify_server_hostname: bool = False
    """Check also that the certificate names a server of its datacenter; implies `verify_outgoing`."""

    @property
    def calls(self) -> bool:
        """Whether our connections to servers use TLS."""
        return self.verify_outgoing or self.verify_server_hostname

    @property
    def has_ca(self) -> bool:
        """Whether a CA is named."""
        return bool(self.ca_file or self.ca_path)

    @property
    def has_files(self) -> bool:
        """Whether there are certificates to read."""
        return self.has_ca or bool(self.cert_file)


def tls_problems(config: AgentConfig) -> Iterator[tuple[str, str]]:
    """Settings that need others, as their keys and a reason. No file is read."""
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
    """Say that tokens of the configuration are not sent, and which settings would allow it."""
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
    """The name that the certificate of a datacenter's servers has."""
    return f"server.{datacenter}.{domain.strip('.')}"
