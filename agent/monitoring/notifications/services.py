"""Sends a message to a service that Apprise knows, by running `agent.net.apprise_child`.

By default, Apprise follows only a 308, or a redirect that repeats the same request at another
scheme or host.
"""

import json
from functools import partial
from typing import Any
from urllib.parse import quote

from agent.monitoring.notifications.bodies import chat_text, plain_text
from agent.monitoring.notifications.errors import PostError
from agent.monitoring.notifications.lengths import body_for
from agent.monitoring.notifications.posting import warn_of_proxy
from agent.net.apprise_child import COMMAND
from agent.net.proxies import proxy_variables
from agent.pools.phrases import shorten
from agent.process.captured import Tail
from agent.process.programs import run_program
from gossip.errors import GossipError
lazy from agent.model.receivers import Receiver
lazy from agent.monitoring.notifications.bodies import Note

__all__ = ["send"]

TIMEOUT = 30.0
"""Seconds after which the process is killed."""
MAX_TITLE = 120
_WITH_TITLE = frozenset({"mailto", "mailtos", "ntfy", "ntfys"})
"""Services that show a title apart. A chat would print it above the same words."""
_WITHOUT_MARKUP = _WITH_TITLE | {"pagerduty"}
"""Any other service may find mentions and Markdown in plain text, as Discord does."""
_FROM_RECEIVER = frozenset({400, 429})
"""Statuses that a proxy hardly gives by itself."""


async def send(receiver: Receiver, note: Note) -> None:
    """Deliver a message, or raise `PostError`."""
    variables = proxy_variables()
    try:
        await _run(receiver, note, variables)
    except PostError as error:
        has_proxy = len(variables) > 1 and not receiver.scheme.startswith("mailto")
        if not has_proxy or error.status in _FROM_RECEIVER or error.is_partial:
            raise
        try:
            await _run(receiver, note, {"no_proxy": "*"})
        except PostError as direct:
            raise (direct if direct.status else error) from None
        warn_of_proxy(receiver, error)


def _job(receiver: Receiver, note: Note) -> dict[str, str]:
    is_plain = receiver.scheme in _WITHOUT_MARKUP
    body = body_for(receiver, note, plain_text if is_plain else partial(chat_text, entities=False))
    job = {"url": receiver.url, "type": note.type, "title": "", "body": body}
    if receiver.scheme in _WITH_TITLE:
        job["title"] = shorten(body.partition(". ")[0], MAX_TITLE)
    if receiver.scheme == "pagerduty":  # without these, an end would page somebody again
        # Growth keeps the key too. The end may come from an agent that knows no other.
        action = "resolve" if note.is_end else "trigger"
        separator = "&" if "?" in receiver.url else "?"
        job["url"] += f"{separator}action={action}&dedup={quote(note.id)}"
    return job


async def _run(receiver: Receiver, note: Note, variables: dict[str, str]) -> None:
    job = json.dumps(_job(receiver, note)).encode()
    output = Tail()
    try:
        # The URL goes through standard input, because other users can read a command line.
        await run_program(COMMAND, output, within=TIMEOUT, stdin=job, env=variables)
        result: dict[str, Any] = json.loads(output.text())
    except TimeoutError:
        raise PostError(f"no answer within {TIMEOUT:g}s") from None
    except OSError, GossipError, ValueError:
        raise PostError("Apprise did not run to its end") from None
    if result["error"]:
        raise PostError(
            result["error"],
            result.get("status", 0),
            result.get("answer", ""),
            is_partial=result.get("partial", False),
        )
