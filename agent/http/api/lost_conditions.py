"""Refuses the unknown parameters of the readiness probe and the scrape targets that were meant to narrow.

Kubernetes, ``curl -f`` and Prometheus show no warning. With ``?at_least=9`` ignored, a gate would
always be open, and nobody would learn it. Other parameters, such as ``?_=123``, only get the warning.
"""

import re
lazy from collections.abc import Collection

from agent.http.api.slips import is_readable_tag, key_of, letters_of, meant_by, selects
from agent.http.api.unknown_parameters import quoted, unknown_names
from agent.http.error_responses import HttpError
lazy from agent.http.endpoint import Call
lazy from agent.pools.pool import Pool

__all__ = ["refuse_slips", "refuse_tag_keys"]

_SELECT = "To select members, write ?member=NAME or ?where=KEY=VALUE"
_SUBKEY = re.compile(r"[.:\[].*")
"""What follows the selector in ``tag.app``, ``tag:app`` and ``tags[app]``."""


def refuse_slips(call: Call, known: Collection[str]) -> None:
    """Raise `HttpError` for a parameter whose name alone shows that it is a condition."""
    for name in unknown_names(call, known):
        word = letters_of(name)
        if meant := meant_by(word, sorted({*known, "wan"})):
            raise _refusal(name, f"Write ?{meant}")
        if selects(word) or selects(letters_of(_SUBKEY.sub("", name))):
            raise _refusal(name, _SELECT)


def refuse_tag_keys(call: Call, known: Collection[str], pool: Pool) -> None:
    """Raise `HttpError` for the key of a tag. That reveals the key, so authorize the request first."""
    for name in unknown_names(call, known):
        if is_readable_tag(call, name, pool.cluster):
            raise _refusal(name, f"To select by this tag, write ?where={key_of(name)}=VALUE")


def _refusal(name: str, advice: str) -> HttpError:
    cause = f"Invalid query parameter: {quoted(name)} - It is unknown, and would be ignored"
    return HttpError(400, f"{cause}. {advice}")
