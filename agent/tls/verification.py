"""The rule by which agents verify a server.

Servers accept forwarded requests on one port (`agent.forward`). A server is verified if the
configured CA signed its certificate for ``server.<datacenter>.<domain>``. This is Consul's rule for
``verify_server_hostname``. Tokens are sent only to verified servers; see `agent.forward.trust`.

`agent.tls.contexts` loads the certificates, and is imported only if some are configured.
"""

__all__ = ["TLS_ONLY", "server_name"]

TLS_ONLY = "This server takes TLS only: set verify_outgoing"
"""The response to a plain connection when TLS is required."""


def server_name(datacenter: str, domain: str) -> str:
    """Return the name required in the certificate of a datacenter's servers."""
    return f"server.{datacenter}.{domain.strip('.')}"
