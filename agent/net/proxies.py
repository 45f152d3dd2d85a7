"""Chooses the proxy for a URL from ``HTTPS_PROXY``, ``HTTP_PROXY`` and ``NO_PROXY``.

aiohttp can read these too, but it would send requests for loopback to the proxy, know no networks
in ``NO_PROXY``, and add passwords from ``~/.netrc``.
"""

from __future__ import annotations

from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit
from urllib.request import getproxies, proxy_bypass

__all__ = ["exempt_hosts", "proxy_for"]

_THIS_MACHINE = "localhost,127.0.0.0/8,0.0.0.0,::1,::ffff:127.0.0.0/104"


def exempt_hosts() -> str:
    """Return a value for ``NO_PROXY`` that includes this machine."""
    listed = getproxies().get("no", "")
    return listed if listed == "*" else f"{_THIS_MACHINE},{listed}".rstrip(",")


def proxy_for(url: str) -> str | None:
    """Return the proxy's URL, which may contain a password, or None to connect directly."""
    parts = urlsplit(url)
    proxy = getproxies().get(parts.scheme, "").strip()
    host = (parts.hostname or "").rstrip(".")
    if not proxy or f".{host}".endswith(".localhost"):
        return None
    if proxy_bypass(parts.netloc.rpartition("@")[2]):
        return None
    for exempt in exempt_hosts().split(","):
        with suppress(ValueError):  # one of the two is a name
            if ip_address(host) in ip_network(exempt.strip(), strict=False):
                return None
    return proxy if "://" in proxy else f"http://{proxy}"
