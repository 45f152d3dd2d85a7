"""Chooses the proxy for a URL from ``HTTPS_PROXY``, ``HTTP_PROXY`` and ``NO_PROXY``.

aiohttp can read these too, but it would send requests for loopback to the proxy, know no networks
in ``NO_PROXY``, and add passwords from ``~/.netrc``.
"""

import socket
from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit
from urllib.request import getproxies

__all__ = ["proxy_for", "proxy_variables"]

_LOOPBACK = ("localhost", "127.0.0.0/8", "0.0.0.0/32", "::1", "::ffff:127.0.0.0/104")


def proxy_variables() -> dict[str, str]:
    """Return the variables in the form that every library reads, with this machine exempt."""
    given = {scheme: value.strip() for scheme, value in getproxies().items()}
    listed = [host.removeprefix("*.") for host in given.get("no", "").replace(",", " ").split()]
    exempt = (*_LOOPBACK, socket.gethostname(), *listed)
    variables = {"no_proxy": "*" if "*" in listed else ",".join(exempt).lower()}
    for scheme in ("http", "https"):
        if proxy := given.get(scheme):
            variables[f"{scheme}_proxy"] = proxy if "://" in proxy else f"http://{proxy}"
    return variables


def proxy_for(url: str) -> str | None:
    """Return the proxy's URL, which may contain a password, or None to connect directly."""
    parts = urlsplit(url)
    variables = proxy_variables()
    host = (parts.hostname or "").rstrip(".")
    for exempt in variables["no_proxy"].split(","):
        domain = f".{exempt.lstrip('.')}"
        if exempt == "*" or f".{host}".endswith(domain) or f".{host}:{parts.port}".endswith(domain):
            return None
        with suppress(ValueError):  # one of the two is a name
            if ip_address(host) in ip_network(exempt, strict=False):
                return None
    return variables.get(f"{parts.scheme}_proxy")
