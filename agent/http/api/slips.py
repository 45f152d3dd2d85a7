"""Recognizes an unknown parameter that was meant as a condition, so that a route can refuse it.

?at_least=  ?Retain     are slips for a known parameter
?members=  ?host=       are words that select
?app=web                is the key of a member's tag
"""

import re
from weakref import WeakKeyDictionary
lazy from collections.abc import Iterable

from agent.config.rules import RESERVED_TAGS
from agent.http.access import may_read
from agent.http.api.unknown_parameters import MAX_NAME
from gossip.roster.roster import recorded_members
lazy from agent.http.endpoint import Call
lazy from gossip.aio import Cluster
lazy from gossip.events import Member

__all__ = [
    "is_known_tag",
    "is_readable_tag",
    "is_slip",
    "key_of",
    "letters_of",
    "meant_by",
    "selects",
]

_INTERNAL_TAGS = RESERVED_TAGS - {"role"}
"""Every agent has tags such as ``build``, which a webhook means as a label."""
LONG_NAME = 5
"""Letters from which one wrong letter is a slip. In a shorter name it makes a word: ``mode``."""
_WHOM = "(filter|host|member|node|selector|service|tag|target)"
_NARROWS = "except|exclude|limit|only|select|where"
_KINDS = "filter|group|id|list|meta|name|pattern|regexp?|selector|tag"
_SELECTS = re.compile(
    f"({_NARROWS}|target)?{_WHOM}s?({_KINDS}|[0-9]+)?s?|({_NARROWS}|filter)(by|on)?"
)
"""Whole names, in lower case and without separators. ``target_url`` and ``node_env`` are labels."""
_LABELS = frozenset({"tagname"})
"""It is the Git tag in the webhooks of GitHub and GitLab."""
_tag_keys: WeakKeyDictionary[Cluster, tuple[int, frozenset[str]]] = WeakKeyDictionary()
"""The tag keys of the `_selectable` members, with the `members_version` at which they were collected."""


def letters_of(name: str) -> str:
    """Return a parameter's name in lower case, and without separators."""
    return re.sub("[^a-z0-9]", "", key_of(name).lower())


def key_of(name: str) -> str:
    """Return a name without its value. A client that encodes a whole pair puts the value into it."""
    return name.partition("=")[0][:MAX_NAME]


def selects(word: str) -> bool:
    """Whether the `letters_of` a name say that it selects members."""
    return bool(_SELECTS.fullmatch(word)) and word not in _LABELS


def meant_by(word: str, known: Iterable[str]) -> str:
    """Return the known parameter for which the `letters_of` a name are a slip, or an empty string."""
    return next((name for name in known if is_slip(word, name.replace("-", ""))), "")


def is_slip(word: str, known: str) -> bool:
    """Whether a word is a known one, but for a plural or one mistake in typing."""
    if word in {known, f"{known}s"}:
        return True
    if len(known) <= len("tag") or abs(len(word) - len(known)) > 1:
        return False  # `uid` and `tab` are words of their own
    typed, wanted = word, known
    while typed[:1] == wanted[:1]:  # it ends, because the words differ
        typed, wanted = typed[1:], wanted[1:]
    is_swapped = typed == wanted[1::-1] + wanted[2:]
    is_left_out = typed == wanted[1:]
    is_added_or_wrong = typed[1:] in {wanted, wanted[1:]}
    return is_swapped or is_left_out or (is_added_or_wrong and len(known) >= LONG_NAME)


def is_known_tag(name: str, cluster: Cluster) -> bool:
    """Whether a parameter's name is the key of any member's tag. A client must not learn that."""
    key = name.partition("=")[0]
    return key not in _INTERNAL_TAGS and key in _keys_in(cluster)


def is_readable_tag(call: Call, name: str, cluster: Cluster) -> bool:
    """Like `is_known_tag`, among the members that an authorized request may read."""
    if not is_known_tag(name, cluster):
        return False
    key = name.partition("=")[0]
    return any(key in one.tags and may_read(call, one.name) for one in _selectable(cluster))


def _selectable(cluster: Cluster) -> list[Member]:
    """Return the listed members that ``?where=`` could select. A worker that has left is none."""
    return [one for one in recorded_members(cluster) if cluster.member(one.name)]


def _keys_in(cluster: Cluster) -> frozenset[str]:
    """Return the keys of the members' tags. A webhook's labels must not cost a walk for each event."""
    version, keys = _tag_keys.get(cluster, (None, frozenset()))
    if version != cluster.members_version:
        keys = frozenset(key for one in _selectable(cluster) for key in one.tags)
        _tag_keys[cluster] = cluster.members_version, keys
    return keys
