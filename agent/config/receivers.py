"""Checks what a receiver needs of this machine, so that a mistake shows before the first incident."""

import json
from functools import lru_cache
lazy import ssl
lazy import subprocess
lazy from collections.abc import Iterable

from agent.decode import Body
from agent.model.definitions import MAX_RECEIVERS
from agent.model.receivers import NOT_HTTP, Format, receiver_definition
from gossip.errors import ConfigError, GossipError
from gossip.system.extras import install_hint
lazy from agent.model.receivers import Receiver
lazy from agent.net.apprise_child import COMMAND, NOT_INSTALLED
lazy from agent.net.tls import client_context
lazy from agent.secrets.in_flags import Line

__all__ = ["usable_receiver", "with_further_lines"]

CHECK_TIMEOUT = 30.0
"""Seconds for Apprise to load and to parse a URL."""


def usable_receiver(body: Body) -> Receiver:
    """Parse a receiver, or raise `GossipError`. It can block for a second."""
    receiver = receiver_definition(body)
    if receiver.format is Format.APPRISE:
        _check_with_apprise(receiver.url)
    if receiver.ca_file:
        try:
            client_context(receiver.ca_file)
        except ssl.SSLError:
            raise ConfigError(f"ca_file {receiver.ca_file} has no certificate in PEM") from None
        except OSError as error:
            why = (
                "this user may not read it"
                if isinstance(error, PermissionError)
                else error.strerror
            )
            raise ConfigError(f"ca_file {receiver.ca_file}: {why}") from None
    return receiver


def with_further_lines(
    receivers: Iterable[Receiver], lines: Iterable[Line], notes: list[str]
) -> tuple[Receiver, ...]:
    """Add the URLs after the first of ``-notify-file``.

    A bad one is only noted, so that the agent starts and the other receivers get their messages.
    """
    found = list(receivers)
    for line in lines:
        skipped = f"flag -notify-file: {line.place} is skipped"
        if len(found) >= MAX_RECEIVERS:
            notes.append(f"{skipped}: the limit is {MAX_RECEIVERS} receivers")
            continue
        try:
            found.append(usable_receiver(Body({"url": line.text})))
        except GossipError as error:
            notes.append(f"{skipped}: {error}")
    return tuple(found)


@lru_cache(maxsize=4 * MAX_RECEIVERS)  # a reload checks only new URLs
def _check_with_apprise(url: str) -> None:
    job = json.dumps({"url": url}).encode()
    try:
        done = subprocess.run(
            COMMAND, input=job, capture_output=True, timeout=CHECK_TIMEOUT, check=False
        )
        error = json.loads(done.stdout)["error"]
    except subprocess.TimeoutExpired:
        return  # a slow machine must still start, and sending reports a wrong URL too
    except OSError, ValueError:
        error = "Apprise failed while it read the URL"
    if error == NOT_INSTALLED:
        error += f"; {install_hint('notify')}"
    if error:
        raise ConfigError(f"{NOT_HTTP}, and {error}")
