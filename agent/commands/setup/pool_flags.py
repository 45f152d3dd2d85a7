"""Which flags of ``gossip init`` the next machine of the pool needs too."""

lazy from collections.abc import Iterator

from agent.config.parse import SECRET_FLAGS
from gossip.system.discovery.forms import Source
lazy from agent.flags import ParsedFlags

__all__ = ["pool_flags", "unrepeated_flags"]

_OF_THIS_RUN = {"datacenter", "dir", "dry-run", "format", "invitation"}
_SECRET = {"hcl", "store", *(flag.name for flag in SECRET_FLAGS)}
_OF_ONE_MACHINE = {
    *("node", "node-id", "data-dir", "advertise-port"),
    # Listeners for other machines. Their tokens and certificates would not be repeated.
    *("ci", "allow-host", "client", "https-port", "rpc-addr"),
    # Only a few members are servers.
    *("server", "bootstrap", "bootstrap-expect", "server-port", "advertise-port-server"),
}
_ADDRESSES = {"bind", "serf-lan-bind", "advertise"}


def pool_flags(flags: ParsedFlags) -> Iterator[str]:
    """Yield the given flags, without the secret ones and those of one machine."""
    for name, value in flags.given:
        if _is_shared(name, str(value)):
            text = str(value).lower() if isinstance(value, bool) else value
            yield f"-{name}" if value is True else f"-{name}={text}"


def unrepeated_flags(flags: ParsedFlags) -> list[str]:
    """Name the flags that the next machine may need, but that `pool_flags` does not show."""
    hidden = (name for name, value in flags.given if not _is_shared(name, str(value)))
    return sorted(set(hidden) & {"allow-host", "check", "hcl", "join", "retry-join"})


def _is_shared(name: str, value: str) -> bool:
    if name in _ADDRESSES:  # a wildcard or a template fits every machine
        return value in {"0.0.0.0", "::", "[::]"} or "{{" in value  # noqa: S104 - not bound here
    if "join" in name and Source.COMMAND.value in value:  # the command may contain credentials
        return False
    if name == "check" and "://" in value and {"@", "?"} & set(value):  # and so may such a URL
        return False
    is_of_servers = "wan" in name.split("-")
    is_secret = name.removesuffix("-file") in _SECRET
    return not (is_of_servers or is_secret or name in _OF_THIS_RUN | _OF_ONE_MACHINE)
