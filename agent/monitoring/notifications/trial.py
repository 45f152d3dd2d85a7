"""Sends a test message to each receiver, once."""

import asyncio
import re
from urllib.parse import quote, unquote

from agent.model.receivers import ALERTS_PATH, Format
from agent.monitoring.notifications import bodies, services
from agent.monitoring.notifications.alertmanager import AlertClient
from agent.monitoring.notifications.errors import PostError
from agent.monitoring.notifications.posting import post
from agent.net.http_client import basic_login
from agent.pools.phrases import shorten
from agent.secrets.in_urls import hide
from gossip.system.machine import machine_of
lazy from agent.config.schema import AgentConfig
lazy from agent.model.receivers import Receiver

__all__ = ["send_tests"]

MAX_SHOWN = 200
"""Characters of a refusal's body."""


async def send_tests(config: AgentConfig) -> list[dict[str, str]]:
    """Return the result for each receiver, as JSON data."""
    return await asyncio.gather(*(_send_test(receiver, config) for receiver in config.notify))


async def _send_test(receiver: Receiver, config: AgentConfig) -> dict[str, str]:
    now = machine_of().wall()
    result = {"Host": receiver.host, "Format": receiver.format.value, "Error": "", "Body": ""}
    try:
        match receiver.format:
            case Format.JSON:
                await post(receiver, bodies.trial_message(config, now))
            case Format.APPRISE:
                await services.send(receiver, bodies.trial_note(config, now))
            case Format.ALERTMANAGER:
                await AlertClient().post(
                    receiver, lambda lead: [bodies.trial_alert(config, receiver, now + lead)]
                )
    except PostError as error:
        result["Error"] = str(error)
        result["Body"] = shorten(
            bodies.plain_text(hide(error.answer, _secrets(receiver))), MAX_SHOWN
        )
    return result


def _secrets(receiver: Receiver) -> set[str]:
    """Return each piece of the URL and the headers. An error page may repeat them in any escaping."""
    rest = receiver.url.partition("://")[2].replace(ALERTS_PATH, "")
    login = basic_login(receiver.url)
    texts = [rest.replace(receiver.host, "/", 1), login, *(value for _, value in receiver.headers)]
    parts = {part for text in texts for part in re.split(r"[/?&=:@ ]", text)}
    parts |= {form(part) for part in parts for form in (quote, unquote)}
    return parts | {word for part in parts for word in re.findall(r"[\w-]+", part)}
