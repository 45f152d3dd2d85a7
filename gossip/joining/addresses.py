"""The forms in which a program names the members to join. The joiner knows only text."""

from collections.abc import Iterable, Sequence
from typing import TypeGuard

from gossip.arguments import checked_names
from gossip.wire.address import join_host_port, parse_seed
from gossip.wire.invitation import refuse_invitation

__all__ = ["Addresses", "checked_addresses"]

type Addresses = Sequence[str | tuple[str, int]] | tuple[str, int]
"""Several addresses, each a text or a pair of host and port; or one such pair."""


def checked_addresses(what: str, given: object) -> list[str]:
    """Return `Addresses` as texts.

    Raises:
        TypeError: it has another form.
        ConfigError: the host or port of a pair is malformed, or a bare text is an invitation.
    """
    if isinstance(given, str):  # the TypeError would quote it
        refuse_invitation(given)
    if _is_pair(given):
        given = [given]
    if isinstance(given, Iterable) and not isinstance(given, str | bytes):
        given = [_as_text(*one) if _is_pair(one) else one for one in given]
    return checked_names(what, given)


def _is_pair(value: object) -> TypeGuard[tuple[str, int]]:
    """Whether it is a host and a port. A tuple of two strings is two addresses."""
    if not isinstance(value, tuple) or len(value) != 2:
        return False
    host, port = value
    return isinstance(host, str) and isinstance(port, int) and not isinstance(port, bool)


def _as_text(host: str, port: int) -> str:
    text = join_host_port(host, port)
    parse_seed(text, port)  # a host such as "exec=..." must not become a command
    return text
