"""Reads one entry of the setting ``http_tokens``."""

import re
from dataclasses import dataclass, field

from agent.config.rule_language import parse_rules
from agent.flags import UsageError
from agent.secrets.credentials import can_be_sent
from agent.secrets.in_flags import read_secret_lines
from gossip.errors import ConfigError
lazy from agent.decode import Body

__all__ = ["HttpToken", "http_token"]

MIN_SECRET = 16
"""Characters of the shortest secret. Nothing limits the rate of guesses."""


@dataclass(slots=True, frozen=True)
class HttpToken:
    """A token that this agent checks by itself. A reload keeps the requests of an equal one."""

    name: str
    secret: str = field(repr=False)
    rules: str
    secret_file: str = field(default="", compare=False)


def http_token(body: Body) -> HttpToken:
    """Parse an entry and read its secret, or raise `GossipError`."""
    name = body.text("name")
    if not re.fullmatch(r"[A-Za-z0-9_.@-]{1,64}", name):
        raise ConfigError("name must have 1 to 64 letters, digits or characters of _.@-")
    path = body.text("secret_file")
    secret = _read_secret(path)
    if secret in name:
        raise ConfigError("name is shown in the log, so it must not contain the secret")
    text = body.text("rules")
    rules = parse_rules(text)
    if rules.ignored:  # an ignored denial would allow more than the text says
        problem = f"rules have unknown words: {', '.join(rules.ignored)}"
        # They are no synonyms: beside them, Consul reads `event "deploy"` as an exact name.
        if any(word.lower().endswith("_prefix") for word in rules.ignored):
            problem += '; leave out "_prefix", since every name in these rules is a prefix'
        raise ConfigError(problem)
    return HttpToken(name, secret, text, path)


def _read_secret(path: str) -> str:
    if not path:
        raise ConfigError("secret_file is missing; `gossip keygen >ci.token` makes one")
    try:
        first, *further = read_secret_lines("", path)
    except UsageError as error:
        # Leave out the path, which may be the secret itself in the wrong place.
        raise ConfigError(f"secret_file: {error.errors[0].rpartition(': ')[2]}") from None
    if further:
        raise ConfigError(f"secret_file {path} has several lines; a token has one secret")
    if len(first.text) < MIN_SECRET:
        raise ConfigError(
            f"the secret in {path} has fewer than {MIN_SECRET} characters, so it could be guessed;"
            " `gossip keygen` makes a good one"
        )
    if not (first.text.isascii() and can_be_sent(first.text)):
        raise ConfigError(f"the secret in {path} must be printable ASCII that fits an HTTP header")
    return first.text
