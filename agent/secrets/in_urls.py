"""Secrets in the URLs of checks and watch handlers: what is shown of a URL, and what has to stay hidden.

User names are not shown either, because many services take a token as one. The path is shown.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import unquote_plus, urlsplit, urlunsplit

from agent.flags import looks_secret

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

__all__ = ["hide", "shown_url", "url_secrets"]

MASK = "***"
_NO_PASSWORDS = frozenset({"", "x-oauth-basic"})
"""What stands behind a token that is given as user name."""
MIN_SECRET = 4
"""Characters; hiding anything shorter would make a text unreadable and protect nothing."""


def shown_url(url: str) -> str:
    """A URL for people: without user and password, and with the names alone of its parameters."""
    parts = urlsplit(url)
    _, at, host = parts.netloc.rpartition("@")
    query = "&".join(map(_without_value, parts.query.split("&")))
    return urlunsplit(
        parts._replace(netloc=f"{MASK}@{host}" if at else host, query=query, fragment="")
    )


def _without_value(parameter: str) -> str:
    name, equals, value = parameter.partition("=")
    if equals:
        return f"{name}={MASK if value else ''}"
    return MASK if name else ""  # a token may stand alone


def url_secrets(url: str) -> Iterator[str]:
    """The parts of a URL that may not appear in other texts either, as they are sent and decoded.

    Of the parameters these are the ones whose name says so, and a user name is one when it has no
    password of its own. Hiding more would remove words like ``json`` and ``admin`` from answers and logs.
    """
    parts = urlsplit(url)
    user, _, password = parts.netloc.rpartition("@")[0].partition(":")
    found = (password,) if password not in _NO_PASSWORDS else (user,)
    parameters = [part.partition("=")[::2] for part in parts.query.split("&")]
    values = [value for name, value in parameters if looks_secret(name) or "sig" in name.lower()]
    for secret in (*found, *values):
        if secret:
            yield secret
            if (decoded := unquote_plus(secret)) != secret:
                yield decoded


def hide(text: str, secrets: Iterable[str], *, cut: bool = False) -> str:
    """The text without the secrets, which a server may have repeated.

    Args:
        text: of a server.
        secrets: see `url_secrets`.
        cut: the beginning of the text is missing, so it may start in the middle of a secret.
    """
    for secret in sorted(secrets, key=len, reverse=True):  # one may be a part of another
        if len(secret) < MIN_SECRET:
            continue
        text = text.replace(secret, MASK)
        ends = (secret[start:] for start in range(1, len(secret) - MIN_SECRET + 1))
        if cut and (end := next(filter(text.startswith, ends), "")):
            text = MASK + text[len(end) :]
    return text
