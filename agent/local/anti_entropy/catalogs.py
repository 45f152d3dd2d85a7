"""Access to the catalog: directly on the leader, through a server on other agents."""

import asyncio
import json
from dataclasses import dataclass, field, replace
from typing import Protocol
from urllib.parse import quote
lazy from collections.abc import Callable, Mapping

from agent.config.blocks import MAX_BODY
from agent.decode import Body
from agent.encode import to_utf8_with_question_marks
from agent.forward.forwarder import NO_SERVERS
from agent.model.definitions import service_entry
from agent.model.entries import DiskError, NameTakenError, Registration, StoreError, folded
from agent.model.registrations import check_of, deregistration_data, node_of, registration_data
from agent.overload import OverloadError
from agent.secrets.credentials import can_be_sent
from gossip.errors import GossipError
lazy from agent.config.schema import AgentConfig
lazy from agent.forward.forwarder import Forwarder
lazy from agent.forward.messages import Answer
lazy from agent.model.entries import CatalogWrite, CheckEntry, NodeEntry, ServiceEntry
lazy from agent.store.store import Store

__all__ = [
    "STATUS_PATH",
    "CatalogOfNode",
    "CatalogRefusedError",
    "ForwardedCatalog",
    "LeadersCatalog",
    "NobodyError",
    "NodeState",
    "StoredCatalog",
]

STATUS_PATH = "/v1/internal/check-status"
"""Where agents send `CatalogOfNode.write_status`. A server of release 0.9.9 answers 404."""
TIMEOUT = 10.0
"""Seconds for one request to a server."""
FOREIGN = (
    "the servers of this datacenter are Consul's and take no registrations from this agent:"
    " its services and checks are known here only"
)


class NobodyError(GossipError):
    """No compatible server is known, as at startup or among genuine Serf or Consul agents."""


class CatalogRefusedError(GossipError):
    """The catalog rejected a request.

    Attributes:
        passing: a retry may succeed.
        is_denied: the token of a write is unknown or lacks a permission.
    """

    def __init__(self, text: str, *, passing: bool, is_denied: bool = False) -> None:
        super().__init__(text)
        self.passing = passing
        self.is_denied = is_denied


@dataclass(slots=True, frozen=True)
class NodeState:
    """The catalog's entries for one node, with services and checks by ID."""

    node: NodeEntry | None = None
    services: Mapping[str, ServiceEntry] = field(default_factory=dict)
    checks: Mapping[str, CheckEntry] = field(default_factory=dict)


class CatalogOfNode(Protocol):
    """Reads and writes the catalog entries of one node."""

    async def read(self) -> NodeState:
        """Return the node's entries.

        Raises:
            CatalogRefusedError: the agent's token was rejected.
            GossipError: the catalog is unreachable; `NobodyError` if no server is known.
        """

    async def write(self, write: CatalogWrite, token: str = "") -> None:
        """Apply a write, using the token of its service or check.

        Without a token, services and checks are written with `acl_token`, as in Consul, and the
        node with `acl_agent_token`.

        Raises:
            CatalogRefusedError: the catalog rejected this write.
            GossipError: the catalog is unreachable.
        """

    async def write_status(self, write: Registration) -> None:
        """Write only the status and output of those checks that the catalog already has.

        This uses the agent's token, and needs no permission on the checks' services. It raises the
        errors of `write`.
        """


class StoredCatalog:
    """The entries of `node` in this server's own store. `amend` completes each registration."""

    def __init__(
        self,
        store: Store,
        node: str,
        amend: Callable[[Registration], Registration] = lambda write: write,
    ) -> None:
        self._store = store
        self._node = node
        self._amend = amend

    async def read(self) -> NodeState:
        """See `CatalogOfNode`."""
        await self._store.confirm()
        found = self._store.catalog.node(self._node)
        if found is None:
            return NodeState()
        checks = {check.check_id: check for check in self._store.catalog.node_checks(self._node)}
        return NodeState(found.node, found.services, checks)

    async def write(self, write: CatalogWrite, token: str = "") -> None:  # noqa: ARG002 - no ACL here
        """See `CatalogOfNode`."""
        try:
            if isinstance(write, Registration):
                await self._store.register(self._amend(write))
            else:
                await self._store.deregister(write)
        except OverloadError:
            raise  # not specific to this write
        except StoreError as error:
            passing = isinstance(error, DiskError | NameTakenError)
            raise CatalogRefusedError(str(error), passing=passing) from None

    async def write_status(self, write: Registration) -> None:
        """See `CatalogOfNode`."""
        stored = await self.read()
        if stored.node is None or folded(stored.node.id) != folded(write.node.id):
            raise CatalogRefusedError("the catalog has no node with this ID", passing=True)
        checks = tuple(
            replace(old, status=new.status, output=new.output)
            for new in write.checks
            if (old := stored.checks.get(new.check_id)) and old.service_id == new.service_id
        )
        if checks:
            await self.write(Registration(node=stored.node, checks=checks, keep_node=True))


class ForwardedCatalog:
    """The leader's catalog, reached by forwarding. `config` returns the current configuration."""

    def __init__(self, forwarder: Forwarder, config: Callable[[], AgentConfig]) -> None:
        self._forwarder = forwarder
        self._config = config

    async def read(self) -> NodeState:
        """See `CatalogOfNode`."""
        servers = self._forwarder.servers
        found = servers.of(servers.datacenter)
        if not found:
            raise NobodyError(NO_SERVERS)
        if not any(server.ours for server in found):
            raise NobodyError(FOREIGN)
        name = self._config().node_name
        path = quote(name, safe="")
        known = await self._get(f"/v1/catalog/node/{path}")
        checks = await self._get(f"/v1/health/node/{path}")
        # Parsing thousands of checks would block the loop.
        return await asyncio.to_thread(_parse_state, name, known, checks)

    async def write(self, write: CatalogWrite, token: str = "") -> None:
        """See `CatalogOfNode`."""
        if isinstance(write, Registration):
            path, data = "/v1/catalog/register", registration_data(write)
        else:
            path, data = "/v1/catalog/deregister", deregistration_data(write)
        if not token and isinstance(write, Registration) and (write.service or write.checks):
            token = self._config().acl_token
        await self._put(path, data, token)

    async def write_status(self, write: Registration) -> None:
        """See `CatalogOfNode`."""
        await self._put(STATUS_PATH, registration_data(write))

    async def _put(self, path: str, data: Mapping[str, object], token: str = "") -> None:
        body = to_utf8_with_question_marks(json.dumps(data, ensure_ascii=False))
        if len(body) > MAX_BODY:
            raise CatalogRefusedError(
                f"{len(body)} bytes exceed the limit of {MAX_BODY}", passing=False
            )
        if not can_be_sent(token):  # reject it here, or it would block all other writes
            raise CatalogRefusedError(
                "the token is too long or has invalid characters", passing=False
            )
        answer = await self._request("PUT", path, body, token)
        if answer.status == 429:
            raise OverloadError(_text(answer))
        if answer.status != 200:
            # A token may be created, or given its rules, after the agent has started.
            is_denied = answer.status == 403
            raise CatalogRefusedError(
                _text(answer), passing=is_denied or answer.status >= 500, is_denied=is_denied
            )

    async def _get(self, path: str) -> bytes:
        answer = await self._request("GET", path)
        if answer.status == 403:
            raise CatalogRefusedError(_text(answer), passing=True)
        if answer.status != 200:
            raise GossipError(_text(answer))
        return answer.body

    async def _request(self, method: str, path: str, body: bytes = b"", token: str = "") -> Answer:
        config = self._config()
        return await self._forwarder.request(
            self._forwarder.servers.datacenter,
            method,
            path,
            body,
            token=token or config.acl_agent_token or config.acl_token,
            deadline=asyncio.get_running_loop().time() + TIMEOUT,
            leader=True,
            from_client=False,
        )


class LeadersCatalog:
    """Uses `own` while this server leads, and `others` while it follows."""

    def __init__(
        self, own: CatalogOfNode, others: CatalogOfNode, *, leads: Callable[[], bool]
    ) -> None:
        self._own = own
        self._others = others
        self._leads = leads

    async def read(self) -> NodeState:
        """See `CatalogOfNode`."""
        return await (self._own if self._leads() else self._others).read()

    async def write(self, write: CatalogWrite, token: str = "") -> None:
        """See `CatalogOfNode`."""
        await (self._own if self._leads() else self._others).write(write, token)

    async def write_status(self, write: Registration) -> None:
        """See `CatalogOfNode`."""
        await (self._own if self._leads() else self._others).write_status(write)


def _parse_state(name: str, known: bytes, checks: bytes) -> NodeState:
    """Parse a server's responses about a node and its checks."""
    body = Body.parse(known)
    node = body.object("Node")
    if node is None:
        return NodeState()
    services = body.by_name("Services")
    listed = Body.parse(b'{"Checks":%b}' % checks).objects("Checks")  # Body needs an object
    return NodeState(
        replace(node_of(node), meta=node.mapping("Meta")),
        {key: service_entry(service, name, "Service") for key, service in services.items()},
        {check.check_id: check for check in (check_of(one, name) for one in listed)},
    )


def _text(answer: Answer) -> str:
    return answer.body[:512].decode("utf-8", "replace") or f"status {answer.status}"
