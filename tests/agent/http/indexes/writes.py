"""Draws writes of every kind, and sends them to a server's HTTP interface."""

import asyncio
import json
from base64 import b64encode

from agent.daemon.reload import take_over
from agent.decode import Body
from agent.model.definitions import service_definition
from tests.agent.http.indexes.entries import (
    CHECK_IDS,
    METADATA,
    NODES,
    SERVER,
    SERVICE_IDS,
    STATUSES,
    Entries,
)

KEYS = ("a", "a/b", "a/b/c", "ab")
VALUES = (b"", b"x", b"y" * 5000)  # the answer for a large value is cached in another way
TTL = 0.05
"""Seconds that a session with a TTL lasts, and a lock delay."""


class Writes:
    """The client of one run. The server may refuse a write, which must then change nothing."""

    def __init__(self, rng, steps):
        self.server = None
        self._rng = rng
        self._pick = rng.choice
        self._entries = Entries(rng)
        self._steps = steps
        self._sessions = []

    async def send_one(self):
        weights = {
            self._register_node: 4,
            self._register_service: 5,
            self._register_check: 5,
            self._register_all: 2,
            self._deregister: 2,
            self._transaction: 3,
            self._put_key: 2,
            self._delete_key: 1,
            self._lock: 3,
            self._create_session: 2,
            self._destroy_session: 1,
            self._let_sessions_expire: 1,
            self._register_own_service: 2,
            self._update_own_check: 1,
            self._deregister_own_service: 1,
            self._maintenance: 1,
            self._reload: 1,
        }
        (write,) = self._rng.choices(list(weights), list(weights.values()))
        await write()

    async def _send(self, path, body=b"", method="PUT"):
        if not isinstance(body, bytes):
            body = json.dumps(body).encode()
        self._steps.append(f"{method} /v1/{path} {body[:500].decode()}")
        answer = await self.server.ask(method, f"/v1/{path}", body=body, seconds=60)
        assert answer.status != 400, f"{self._steps[-1]} is malformed: {answer.text}"
        return answer

    # The catalog

    async def _register(self, name, *, keep_node=False, **parts):
        """A known ID under another name renames its node."""
        if keep_node:
            node = {"Node": name, "Address": "192.0.2.1", "SkipNodeUpdate": True}
        else:
            node = self._entries.node(name)
            node["NodeMeta"] = node.pop("Meta")
        await self._send("catalog/register", node | parts)

    async def _register_node(self):
        await self._register(self._pick(NODES))

    async def _register_service(self):
        node = self._pick(NODES)
        await self._register(node, keep_node=True, Service=self._entries.service(node))

    async def _register_check(self):
        node = self._pick(NODES)
        await self._register(node, keep_node=True, Check=self._entries.check(node))

    async def _register_all(self):
        node = self._pick(NODES)
        service = self._entries.service(node)
        check = self._entries.check(node) | {"ServiceID": service["ID"]}
        await self._register(node, Service=service, Check=check)

    async def _deregister(self):
        parts = ({}, {"ServiceID": self._pick(SERVICE_IDS)}, {"CheckID": self._pick(CHECK_IDS)})
        await self._send("catalog/deregister", {"Node": self._pick(NODES)} | self._pick(parts))

    async def _transaction(self):
        await self._send("txn", [self._operation() for _ in range(self._rng.randint(1, 4))])

    def _operation(self):
        node = self._pick(NODES)
        kind = self._pick(("Node", "Service", "Check", "KV"))
        verb = self._pick(("set", "set", "set", "delete"))
        match kind:
            case "Node":
                fields = {"Node": self._entries.node(node)}
            case "Service":
                fields = {"Node": node, "Service": self._entries.service(node)}
            case "Check":
                fields = {"Check": self._entries.check(node)}
            case _:
                verb = self._pick((verb, verb, "delete-tree", "lock"))
                value = b64encode(self._pick(VALUES)).decode()
                fields = {"Key": self._pick(KEYS), "Value": value, "Session": self._session()}
        return {kind: {"Verb": verb, **fields}}

    # Keys and sessions

    def _session(self):
        """Return one of the newest sessions, which may have ended."""
        return self._pick(self._sessions[-2:] or ["none"])

    async def _put_key(self):
        query = self._pick(("", "?flags=1", "?cas=0"))
        await self._send(f"kv/{self._pick(KEYS)}{query}", self._pick(VALUES))

    async def _delete_key(self):
        query = self._pick(("", "?recurse"))
        await self._send(f"kv/{self._pick(KEYS)}{query}", method="DELETE")

    async def _lock(self):
        verb = self._pick(("acquire", "acquire", "release"))
        await self._send(f"kv/{self._pick(KEYS)}?{verb}={self._session()}", self._pick(VALUES))

    async def _create_session(self):
        """Later writes invalidate it, if they remove its node, or remove or fail its check."""
        session = {
            "Node": self._pick((*NODES, SERVER)),
            "Checks": self._pick(([], [], [self._pick(CHECK_IDS)])),
            "Behavior": self._pick(("release", "delete")),
            "LockDelay": self._pick(("0s", f"{TTL}s")),
            "TTL": self._pick(("", "", f"{TTL}s")),
        }
        answer = await self._send("session/create", session)
        if answer.status == 200:
            self._sessions.append(answer.json["ID"])

    async def _destroy_session(self):
        await self._send(f"session/destroy/{self._session()}")

    async def _let_sessions_expire(self):
        self._steps.append("time passes")
        await asyncio.sleep(3 * TTL)

    # The server's own node, which anti-entropy writes to the catalog

    def _own_service(self):
        service = self._entries.service(SERVER)
        service["Name"] = service.pop("Service")
        return service | {"Check": {"TTL": "1h", "Status": self._pick(STATUSES)}}

    async def _register_own_service(self):
        await self._send("agent/service/register", self._own_service())

    async def _update_own_check(self):
        path = f"agent/check/update/service:{self._pick(SERVICE_IDS)}"
        await self._send(path, {"Status": self._pick(STATUSES), "Output": self._pick(("", "slow"))})

    async def _deregister_own_service(self):
        await self._send(f"agent/service/deregister/{self._pick(SERVICE_IDS)}")

    async def _maintenance(self):
        path = self._pick(("maintenance", f"service/maintenance/{self._pick(SERVICE_IDS)}"))
        await self._send(f"agent/{path}?enable={self._pick(('true', 'false'))}")

    async def _reload(self):
        agent = self.server.agent
        node_meta = self._pick(METADATA)
        services = self._pick(([], [self._own_service() | {"ID": "configured"}]))
        self._steps.append(f"reload with {node_meta} and {services}")
        definitions = tuple(service_definition(Body(service)) for service in services)
        await take_over(agent, agent.config.replace(node_meta=node_meta, services=definitions))
