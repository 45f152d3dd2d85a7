"""What a name under the domain asks for."""

from enum import Enum, auto
from typing import NamedTuple
lazy from collections.abc import Sequence

__all__ = ["Kind", "Subject", "subject_of"]


class Kind(Enum):
    """The kinds of names."""

    DOMAIN = auto()
    BRANCH = auto()
    """Has no records, but names below it, such as ``service.consul``."""
    NODE = auto()
    SERVICE = auto()
    ADDRESS = auto()
    MEMBERS = auto()
    UNKNOWN = auto()


class Subject(NamedTuple):
    """A parsed name.

    Attributes:
        name: of the node or service; the hex digits of an address; the key of a member's tag.
        tag: of a service, or the value of a member's tag.
        datacenter: empty for the agent's own.
    """

    kind: Kind
    name: str = ""
    tag: str = ""
    datacenter: str = ""


_KINDS = {"node": Kind.NODE, "service": Kind.SERVICE, "addr": Kind.ADDRESS}


def subject_of(labels: Sequence[str]) -> Subject:
    """Parse the lower-case labels before the domain."""
    match labels:
        case []:
            return Subject(Kind.DOMAIN)
        case _ if not "".join(labels).isprintable():  # servers refuse to look such a name up
            return Subject(Kind.UNKNOWN)
        case ["members"]:
            return Subject(Kind.MEMBERS)
        case [_, "members"]:
            return Subject(Kind.BRANCH)
        case [*value, key, "members"]:
            return Subject(Kind.MEMBERS, key, ".".join(value))
        case [*rest, kind] if kind in _KINDS:
            return _below(_KINDS[kind], rest, "")
        case [*rest, kind, datacenter] if kind in _KINDS:
            return _below(_KINDS[kind], rest, datacenter)
    # RFC 2782's names may leave out ``service``.
    rest, datacenter = (list(labels), "") if labels[-1][0] == "_" else ([*labels[:-1]], labels[-1])
    if len(rest) > 2 or not all(label[0] == "_" for label in rest):
        return Subject(Kind.UNKNOWN)
    return _below(Kind.SERVICE, rest if len(rest) == 2 else [], datacenter)


def _below(kind: Kind, labels: Sequence[str], datacenter: str) -> Subject:
    if not labels:
        return Subject(Kind.BRANCH, datacenter=datacenter)
    if kind is not Kind.SERVICE:
        return Subject(kind, ".".join(labels), datacenter=datacenter)
    if len(labels) == 2 and all(label[0] == "_" and label[1:] for label in labels):
        name, tag = labels[0][1:], labels[1][1:]
        return Subject(kind, name, "" if tag == "tcp" else tag, datacenter)
    return Subject(kind, labels[-1], ".".join(labels[:-1]), datacenter)
