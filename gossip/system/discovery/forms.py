"""How a seed names a source of addresses, and how it is shown without its secrets."""

import re
from enum import Enum
from importlib.util import find_spec

from gossip.errors import ConfigError
from gossip.system.extras import install_hint
from gossip.wire.address import parse_seed
from gossip.wire.invitation import hide_invitations, refuse_invitation

__all__ = ["Source", "check_seed", "discover_problem", "program_of", "shown_seed", "split_seed"]

MAX_POOL_NAME = 57
"""A DNS label has 63 bytes, and Serf's prefix takes 6."""


class Source(Enum):
    """Where the addresses of a seed come from. Each value is the seed's prefix."""

    COMMAND = "exec="
    SRV = "dnssrv+"
    MDNS = "discover="
    HOST = ""  # last, because every seed starts with it


def split_seed(seed: str) -> tuple[Source, str]:
    """Return the source of a seed, and the text after its prefix."""
    source = next(source for source in Source if seed.startswith(source.value))
    return source, seed.removeprefix(source.value)


def check_seed(seed: str) -> None:
    """Raise `ConfigError` if no attempt with this seed can ever succeed."""
    refuse_invitation(seed)
    source, text = split_seed(seed)
    match source:
        case Source.COMMAND:
            if not text.strip() or "\0" in text:
                raise ConfigError("the command after exec= is empty or has a NUL character")
        case Source.SRV:
            if len(text) > 253 or not re.fullmatch(r"[\w-]{1,63}(\.[\w-]{1,63})*\.?", text):
                raise ConfigError(f"address {seed!r}: {text!r} is not a DNS name without a port")
        case Source.MDNS:
            if problem := discover_problem(text):
                raise ConfigError(f"address {seed!r}: {problem}")
        case Source.HOST:
            parse_seed(seed, default_port=1)


def discover_problem(name: str) -> str:
    """Return why the pool of this name cannot be found by multicast DNS, or "" if it can."""
    if len(name) > MAX_POOL_NAME or not re.fullmatch(r"\w+(-\w+)*", name, re.ASCII):
        return (
            f"the name {name!r} is not 1 to {MAX_POOL_NAME} letters, digits and underscores,"
            " with single hyphens between them"
        )
    if find_spec("zeroconf") is None:
        return f"multicast DNS needs zeroconf; {install_hint('mdns')}"
    return ""


def program_of(command: str) -> str:
    """Return the first word of a command line if it is a plain path, or else ""."""
    plain = re.match(r"\s*([\w./~+-]+)(\s|$)", command)
    return plain[1] if plain else ""


def shown_seed(seed: str) -> str:
    """Return a seed for logs and answers. A command's arguments and variables may be secret."""
    source, text = split_seed(seed)
    if source is not Source.COMMAND or (program := program_of(text)) == text:
        return hide_invitations(seed)
    return f"exec={program} ..." if program else "exec=..."
