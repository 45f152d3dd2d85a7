"""Cuts a message for the services that refuse a long one. The next step at its end is kept.

Other services get a text that simply ends after 2,000 characters, which can cost it the next step.
So does a URL with ``overflow=split``, and Discord with ``format=markdown`` or a ``template``.
"""

import html
from bisect import bisect_right
from urllib.parse import parse_qsl
lazy from collections.abc import Callable

from agent.monitoring.notifications.bodies import MAX_TEXT
from agent.pools.phrases import shorten
lazy from agent.model.receivers import Receiver
lazy from agent.monitoring.notifications.bodies import Note

__all__ = ["body_for"]

MAX_PAGERDUTY = 1024
MAX_PUSHOVER = 1024
MAX_DISCORD = 2000
"""Characters of an alert's summary, and of a message's content. None of them counts bytes."""
_OMITTED = "..."
"""Not the ellipsis as one character, which `chat_text` would set as code."""
_BEFORE_PINGS = "👉 "
"""What Apprise puts between the body and the mentions of Discord's option ``ping``."""


def body_for(receiver: Receiver, note: Note, escape: Callable[[str], str]) -> str:
    """Return the escaped text of a note, without the last words of its news if it is too long."""
    options = _options_of(receiver)
    limit = _limit_of(receiver, options)
    if limit is None:
        return escape(note.text)

    def excess(text: str) -> int:
        # Escaping makes a text longer, and would itself cut the end off one beyond `MAX_TEXT`.
        posted = escape(text)
        if receiver.scheme == "pover" and options.get("format") in {"html", "markdown"}:
            posted = _as_html(posted)
        return max(len(text) - MAX_TEXT, _length(posted) - limit)

    if excess(note.text) <= 0:
        return escape(note.text)
    words = note.text.removesuffix(note.step).split()
    step = shorten(note.step, MAX_PAGERDUTY // 2)  # it may quote a very long name

    def cut(count: int) -> str:
        return " ".join([*words[:count], _OMITTED]) + step

    fitting = bisect_right(range(1, len(words) + 1), 0, key=lambda count: excess(cut(count)))
    return escape(cut(fitting))


def _options_of(receiver: Receiver) -> dict[str, str]:
    query = receiver.url.partition("?")[2].replace(";", "&")
    return {name.lower(): value.lower() for name, value in parse_qsl(query)}


def _as_html(body: str) -> str:
    """Return what Apprise makes of a plain body for Pushover's HTML, as far as its length goes."""
    return html.escape(body, quote=False).replace("\n", "<br>")


def _limit_of(receiver: Receiver, options: dict[str, str]) -> int | None:
    """Return the characters that the body may have, or None if it goes out whole."""
    if options.get("overflow") == "split":  # Apprise sends several messages
        return None
    if receiver.scheme == "pagerduty":
        return MAX_PAGERDUTY
    if receiver.scheme == "pover":
        return MAX_PUSHOVER
    if receiver.scheme != "discord":
        return None
    if options.get("format") == "markdown" or "template" in options:  # an embed takes more
        return None
    if pings := options.get("ping"):
        # Apprise may complete each "@12" to "<@12>", and put a space before it.
        return MAX_DISCORD - _length(_BEFORE_PINGS + pings) - 3 * pings.count("@")
    return MAX_DISCORD


def _length(text: str) -> int:
    """Count in units of UTF-16, since a service may take an emoji for two characters."""
    return len(text.encode("utf-16-le", "surrogatepass")) // 2
