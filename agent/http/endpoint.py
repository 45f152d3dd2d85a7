"""The parts of an endpoint: a `Route` declares it, and its handler turns a `Call` into a `Reply`."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, TypeVar

from agent.http.query import parse_all, token_of

if TYPE_CHECKING:
    from collections.abc import (
        AsyncGenerator,
        Awaitable,
        Callable,
        Hashable,
        Mapping,
        Sequence,
    )

    from agent.acl.rights import Rights
    from agent.agent import Agent
    from agent.http.access import Access
    from agent.http.filters.fields import Record

__all__ = ["NOTHING", "Call", "Forwards", "Methods", "Reply", "Route", "Rows"]

T = TypeVar("T")

NOTHING: Final = object()
"""The data of a reply without a body; None is JSON's null."""


class Methods(enum.Enum):
    """What a kind of endpoint answers to: by default, and in strict mode as modern Consul does."""

    READ = enum.auto()
    GET = enum.auto()
    """Like `READ`, but the Allow header omits HEAD, as Consul's does."""
    DELETE = enum.auto()
    CONTROL = enum.auto()
    """Changes state, and is a GET in Consul's first API."""
    UPDATE = enum.auto()
    """Changes state; never a GET, which browsers send ahead of their users."""
    REGISTER = enum.auto()
    """Likewise, and a POST is taken for a PUT."""
    KEYRING = enum.auto()
    """Each method does something else. Counts as a change even where it reads: it reads secrets."""

    def allowed(self, *, strict: bool) -> tuple[str, ...]:
        """The methods, in the order of the Allow header."""
        return (_STRICT if strict else _DEFAULT)[self]


_DEFAULT = {
    Methods.READ: ("GET", "HEAD"),
    Methods.GET: ("GET", "HEAD"),
    Methods.DELETE: ("DELETE",),
    Methods.CONTROL: ("PUT", "GET", "POST"),
    Methods.UPDATE: ("PUT",),
    Methods.REGISTER: ("PUT", "POST"),
    Methods.KEYRING: ("GET", "POST", "PUT", "DELETE"),
}
_STRICT = {
    Methods.READ: ("GET",),
    Methods.GET: ("GET",),
    Methods.DELETE: ("DELETE",),
    Methods.CONTROL: ("PUT",),
    Methods.UPDATE: ("PUT",),
    Methods.REGISTER: ("PUT",),
    Methods.KEYRING: ("GET", "POST", "PUT", "DELETE"),
}


class Forwards(enum.Enum):
    """Which requests for an endpoint travel to a server, see `agent.forward`."""

    NEVER = enum.auto()
    """None: it is about this agent, and ``?dc=`` means nothing."""
    DATACENTER = enum.auto()
    """Those whose ``?dc=`` names another datacenter; any agent serves its own."""
    SERVER = enum.auto()
    """These, and on a client all others too: only servers know the answer."""
    LEADER = enum.auto()
    """These, and all others wherever the datacenter's catalog is not kept: its leader knows the answer."""
    LEADER_IF_ANY = enum.auto()
    """Like `LEADER` while the datacenter has a leader of ours, otherwise like `DATACENTER`."""
    ACL = enum.auto()
    """All go to the leader of the ACL datacenter; ``?dc=`` is ignored."""
    WAN = enum.auto()
    """On a client all, once it knows a server: it is about the WAN pool, and ``?dc=`` means nothing."""
    HANDLER = enum.auto()
    """None by itself: the handler asks the servers of other datacenters, which serve it as well."""


@dataclass(slots=True)
class Call:
    """A request, as a handler receives it. A listener creates it and the dispatcher completes it.

    Attributes:
        target: the path and query string, not decoded.
        read_body: returns the body. Raises `HttpError` 413 if the body exceeds the given number of
            bytes, and 408 if it arrives too slowly.
        rest: the decoded part of the path after a prefix route.
        parameters: the decoded query string.
        hops: the number of agents that have forwarded the request.
        local: the sender is on this machine. For HTTP clients this is only set on writes.
        from_client: false if an agent made the request on its own behalf.
        matches: the predicate compiled from ``?filter=``, if there is one.
        rights: the rights of the request's token; None while ACLs are off.
        shows: the predicate for items that the token may see; None allows all.
    """

    agent: Agent
    method: str
    target: str
    headers: Mapping[str, str]
    read_body: Callable[[int], Awaitable[bytes]]
    rest: str = ""
    parameters: Mapping[str, str] = field(default_factory=dict)
    hops: int = 0
    local: bool = False
    from_client: bool = True
    matches: Callable[[Any], bool] | None = None
    rights: Rights | None = None
    shows: Callable[[Any], bool] | None = None

    @property
    def token(self) -> str:
        """The token in force. ``acl_token`` stands in for this agent's own clients only."""
        given = token_of(self.parameters, self.headers)
        return given or ("" if self.hops else self.agent.config.acl_token)

    @property
    def waits(self) -> bool:
        """Whether this is a blocking query."""
        return bool(self.get("index").strip("0") or self.get("hash"))

    @property
    def pretty(self) -> bool:
        """Whether JSON is indented."""
        return self.agent.config.dev or self.has("pretty")

    def visible(self, items: Sequence[T]) -> Sequence[T]:
        """Return the items that the token may see."""
        return items if self.shows is None else list(filter(self.shows, items))

    def has(self, name: str) -> bool:
        """Tell whether a parameter is there, with a value or without."""
        return name in self.parameters

    def get(self, name: str) -> str:
        """The value of a parameter, empty when there is none."""
        return self.parameters.get(name, "")

    def filtered(self, items: Sequence[T], data_of: Callable[[T], object]) -> Sequence[T]:
        """Return the visible items that match ``?filter=``.

        Args:
            items: all there are.
            data_of: what the JSON of an item is made from.
        """
        matches, items = self.matches, self.visible(items)
        return items if matches is None else [item for item in items if matches(data_of(item))]

    def all(self, name: str) -> list[str]:
        """Every value of a parameter that may be repeated."""
        return parse_all(self.target.partition("?")[2], name)


@dataclass(slots=True)
class Rows:
    """A list whose JSON is made item by item, away from the loop when it is long.

    Attributes:
        items: values that do not change.
        render: makes the JSON of one; called on another thread.
        select: picks those that are shown, and puts them in order; likewise.
        key: of an item, likewise, when the JSON is an object instead of an array; it is in their order.
        large: the items are so big that even a short list is rendered on a thread.
    """

    items: Sequence[Any]
    render: Callable[[Any], str]
    select: Callable[[Sequence[Any]], Sequence[Any]] = tuple
    key: Callable[[Any], str] | None = None
    large: bool = False


@dataclass(slots=True)
class Reply:
    """What a handler answers: JSON of `data`, a line of text, which may be empty, or lines as they come.

    Attributes:
        data: the value, `Rows`, or a function that makes either. Bytes are sent as they are.
        lines: text that is sent piece by piece until there is no more or the client goes.
        version: when it is not None, the answers of this endpoint with an equal version have equal
            data, and the JSON is made once for all clients that wait for it.
        status: of the answer, where it says more than that there is one.
    """

    data: Any = NOTHING
    headers: dict[str, str] = field(default_factory=dict)
    text: str = ""
    version: Hashable = None
    lines: AsyncGenerator[str] | None = None
    status: int = 200


@dataclass(slots=True, frozen=True, eq=False)
class Route:
    """One endpoint. A path that ends in a slash takes whatever follows it.

    Attributes:
        access: what the request's token must permit while ACLs are on.
        blocks: the request may wait for a change, see `agent.http.query.blocking`.
        forwards: which requests travel to a server instead of being handled here.
        max_body: bytes of the largest body that travels with them.
        body: returns the body to forward, for routes where `max_body` is not enough.
        bare_errors: errors from a server get no ``rpc error making call`` prefix.
        error_headers: sent when the token is refused or no server answers.
        has_tokens: the path, body or answer contains tokens, so forwarding needs verified TLS.
        datacenter: tells which one a body names, which counts more than ``?dc=``; empty if none.
        filters: the fields by which ``?filter=`` may narrow the answer; without any it is refused.
        secret: request or answer holds keys, so it is served on the way only in sealed envelopes.
        check: refuses, with an `HttpError` or a `GossipError`, what is wrong wherever it is handled;
            called first, so that it need not travel to be refused.
    """

    path: str
    methods: Methods
    handler: Callable[[Call], Awaitable[Reply]]
    access: Access
    blocks: bool = False
    forwards: Forwards = Forwards.NEVER
    max_body: int = 0
    body: Callable[[Call], Awaitable[bytes]] | None = None
    bare_errors: bool = False
    error_headers: Mapping[str, str] = field(default_factory=dict)
    has_tokens: bool = False
    datacenter: Callable[[bytes], str] | None = None
    filters: Record | None = None
    secret: bool = False
    check: Callable[[Call], None] | None = None

    @property
    def writes(self) -> bool:
        """It changes state, or shows what only those may see who may change it."""
        return self.methods is not Methods.READ and self.methods is not Methods.GET

    def changes_by_get(self, method: str) -> bool:
        """Whether a request with this method changes state although it is a GET."""
        return self.methods is Methods.CONTROL and method == "GET"
