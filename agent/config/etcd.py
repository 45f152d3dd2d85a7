"""Where etcd is and how to log in."""

from dataclasses import dataclass, field
from urllib.parse import urlsplit

from gossip.errors import ConfigError
from gossip.wire.address import join_host_port

__all__ = ["EtcdSettings", "parse_members"]

DEFAULT_PORT = 2379
_SCHEMES = {"etcd": "http", "etcds": "https", "etcd+unix": ""}


@dataclass(frozen=True, slots=True)
class EtcdSettings:
    """The ``store`` settings of a server, and the datacenter whose records it uses."""

    url: str
    datacenter: str = "dc1"
    user: str = ""
    password: str = field(default="", repr=False)
    ca_file: str = ""
    cert_file: str = ""
    key_file: str = ""


def parse_members(url: str) -> list[str]:
    """Return an HTTP origin or a socket path for each member in ``etcd://a:2379,b:2379``.

    Raises:
        ConfigError: the URL is malformed. The text never quotes a password.
    """
    scheme, _, rest = url.strip().partition("://")
    if scheme.lower() not in _SCHEMES:
        raise ConfigError("must start with etcd://, etcds:// (TLS) or etcd+unix://")
    protocol = _SCHEMES[scheme.lower()]
    if protocol and "@" in rest:
        raise ConfigError("must not contain a user or password: set store_user and store_password")
    names = [name.strip().removeprefix(f"{scheme}://") for name in rest.split(",") if name.strip()]
    if not names:
        raise ConfigError("names no etcd member")
    if not protocol and not all(name.startswith("/") for name in names):
        raise ConfigError("needs absolute socket paths, as in etcd+unix:///run/etcd/client.sock:0")
    return list(
        dict.fromkeys(f"{protocol}://{_host_port(name)}" if protocol else name for name in names)
    )


def _host_port(name: str) -> str:
    try:
        parts = urlsplit(f"//{name}")
        if parts.hostname and parts.netloc == name.rstrip("/") and " " not in name:
            return join_host_port(parts.hostname, parts.port or DEFAULT_PORT)
    except ValueError:
        pass
    raise ConfigError(f'"{name}" is not HOST or HOST:PORT')
