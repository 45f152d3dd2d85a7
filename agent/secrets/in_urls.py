"""Find and mask secrets in the URLs of checks and watch handlers.

User names are masked too, because many services accept a token there. Paths are not masked.
"""

from urllib.parse import unquote_plus, urlsplit, urlunsplit
lazy from collections.abc import Iterable, Iterator

from agent.flags import looks_secret

__all__ = ["hide", "shown_url", "url_secrets"]

MASK = "***"
_NO_PASSWORDS = frozenset({"", "x-oauth-basic"})
"""Placeholder passwords, which indicate that the user name is a token."""
MIN_SECRET = 4
"""Shortest secret to mask. Masking fewer characters would garble text and protect nothing."""


def shown_url(url: str) -> str:
    """Return the URL with its user, password and parameter values masked."""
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
    return MASK if name else ""  # a bare parameter may be a token


def url_secrets(url: str) -> Iterator[str]:
    """Yield the parts of a URL to redact from other text, both encoded and decoded.

    These are the password, a user name without a password, and parameters with secret-looking
    names. Hiding more would remove words like ``json`` and ``admin`` from responses and logs.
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
    """Mask the secrets that a server may have echoed in `text`.

    With `cut`, the start of the text was dropped, so it may begin in the middle of a secret.
    """
    for secret in sorted(secrets, key=len, reverse=True):  # one may contain another
        if len(secret) < MIN_SECRET:
            continue
        text = text.replace(secret, MASK)
        ends = (secret[start:] for start in range(1, len(secret) - MIN_SECRET + 1))
        if cut and (end := next(filter(text.startswith, ends), "")):
            text = MASK + text[len(end) :]
    return text
