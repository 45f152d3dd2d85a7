"""The npm package ``consul`` at our agent: each test names what its callers rely on."""

import asyncio
import contextlib
import json
from pathlib import Path
from typing import Any
lazy from collections.abc import AsyncIterator

import pytest
import pytest_asyncio

from simulations.local.agent import ALIVE, FAILED, LEFT
from tests.support.clients import MASTER, RULES
from tests.support.prerequisites import require_npm_package, require_program
lazy from simulations.cluster import LocalAgent
lazy from tests.support.clients import Pool

pytestmark = [pytest.mark.interop, pytest.mark.asyncio(loop_scope="module")]

FOLDER = Path(__file__).parent
WAIT = "20s"


class CallError(Exception):
    """A rejected promise. `status` is the HTTP status, or None without a response."""

    def __init__(self, error: dict[str, Any]) -> None:
        super().__init__(error["message"])
        self.status = error["status"]


class Client:
    """The package, running in a Node.js process."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        assert process.stdin is not None
        assert process.stdout is not None
        self._stdin, self._stdout = process.stdin, process.stdout
        self._answers: list[asyncio.Queue[Any]] = []
        self.reading = asyncio.create_task(self._read())

    async def call(self, method: str, *parameters: Any) -> Any:
        """Await one method, such as ``agent.members``."""
        return await self.next(self.send(method, *parameters))

    def send(self, method: str, *parameters: Any) -> int:
        """Start a call and return a number to pass to `next`."""
        number = len(self._answers)
        self._answers.append(asyncio.Queue())
        self._stdin.write(json.dumps([number, method, *parameters]).encode() + b"\n")
        return number

    async def next(self, number: int) -> Any:
        """Wait for the next result of a call."""
        async with asyncio.timeout(30):
            error, result = await self._answers[number].get()
        if error is not None:
            raise CallError(error)
        return result

    async def _read(self) -> None:
        while line := await self._stdout.readline():
            number, error, result = json.loads(line)
            self._answers[number].put_nowait((error, result))
        for queue in self._answers:
            queue.put_nowait(({"message": "node ended", "status": None}, None))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def client(pool: Pool) -> AsyncIterator[Client]:
    async with connected(pool.server) as client:
        yield client


@contextlib.asynccontextmanager
async def connected(agent: LocalAgent) -> AsyncIterator[Client]:
    require_program("node")
    require_npm_package("consul-0")
    host, port = agent.http
    process = await asyncio.create_subprocess_exec(
        "node",
        str(FOLDER / "calls.cjs"),
        host,
        str(port),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
    )
    client = Client(process)
    try:
        yield client
    finally:
        process.kill()
        await process.wait()
        await client.reading


def by(key: str, rows: list[dict[str, Any]]) -> dict[str, dict[str, Any]]:
    return {row[key]: row for row in rows}


async def test_agent_self_and_members_have_the_fields_callers_read(
    client: Client, pool: Pool
) -> None:
    own = await client.call("agent.self")
    assert own["Config"]["NodeName"] == own["Member"]["Name"] == "one"
    members = by("Name", await client.call("agent.members"))
    assert (members["two"]["Addr"], members["two"]["Port"]) == pool.client.gossip
    assert members["two"]["Status"] == ALIVE
    (wan,) = await client.call("agent.members", {"wan": True})
    assert wan["Name"].startswith("one")


async def test_join_and_force_leave_resolve_and_a_failed_join_rejects(
    client: Client, pool: Pool
) -> None:
    assert await client.call("agent.join", "{}:{}".format(*pool.client.gossip)) is None
    with pytest.raises(CallError, match="connection refused") as failed:
        await client.call("agent.join", "127.0.0.1:1")
    assert failed.value.status == 500
    gone = await pool.join("gone")
    await gone.process.kill()
    await pool.until("gone", FAILED)
    assert await client.call("agent.forceLeave", "gone") is None
    await pool.until("gone", LEFT)


async def test_reload_and_maintenance_resolve(client: Client) -> None:
    assert await client.call("agent.reload") is None
    assert await client.call("agent.maintenance", {"enable": True, "reason": "upgrade"}) is None
    assert (await client.call("agent.checks"))["_node_maintenance"]["Notes"] == "upgrade"
    assert await client.call("agent.maintenance", False) is None
    assert "_node_maintenance" not in await client.call("agent.checks")


async def test_a_registered_service_is_in_services_and_its_ttl_check_can_be_set(
    client: Client,
) -> None:
    await client.call(
        "agent.service.register",
        {
            "name": "api",
            "id": "api-1",
            "address": "10.0.0.1",
            "port": 8080,
            "tags": ["v1"],
            "meta": {"team": "x"},
            "check": {"ttl": "1h", "deregistercriticalserviceafter": "2h"},
        },
    )
    held = (await client.call("agent.services"))["api-1"]
    assert (held["Service"], held["Address"], held["Port"]) == ("api", "10.0.0.1", 8080)
    assert (held["Tags"], held["Meta"]) == (["v1"], {"team": "x"})
    for verb, status in (("pass", "passing"), ("warn", "warning"), ("fail", "critical")):
        await client.call(f"agent.check.{verb}", {"id": "service:api-1", "note": verb})
        check = (await client.call("agent.checks"))["service:api-1"]
        assert (check["Status"], check["Output"]) == (status, verb)
    await client.call("agent.check.register", {"name": "extra", "ttl": "1h"})
    await client.call("agent.check.deregister", "extra")
    await client.call("agent.service.maintenance", {"id": "api-1", "enable": True})
    await client.call("agent.service.deregister", "api-1")
    assert "api-1" not in await client.call("agent.services")


async def test_fire_and_list_give_payloads_decoded(client: Client) -> None:
    fired = await client.call("event.fire", {"name": "deploy", "payload": "v2", "node": "^one$"})
    assert (fired["Name"], fired["Payload"], fired["NodeFilter"]) == ("deploy", "v2", "^one$")
    (event,) = await client.call("event.list", "deploy")
    assert (event["ID"], event["Payload"]) == (fired["ID"], "v2")
    silent = await client.call("event.fire", "silent")
    assert silent["Payload"] is None
    assert await client.call("event.list", "none") == []
    with pytest.raises(CallError) as failed:
        await client.call("event.fire", {"name": "deploy", "node": "["})
    assert failed.value.status == 500


async def test_a_watch_of_events_sees_each_as_it_comes(client: Client) -> None:
    watch = client.send("watch", "event.list", {"name": "beat", "wait": WAIT})
    assert await client.next(watch) == []
    fired: list[str] = []
    for number in range(3):
        before = list(fired)
        fired.append((await client.call("event.fire", "beat", str(number)))["ID"])
        # The event index is not a counter, and the package starts over when it falls.
        while (seen := [event["ID"] for event in await client.next(watch)]) == before:
            pass
        assert seen == fired
    await client.call("end", watch)


async def test_catalog_entries_are_registered_found_and_deregistered(client: Client) -> None:
    await client.call(
        "catalog.register",
        {
            "node": "outside",
            "address": "10.0.0.9",
            "nodemeta": {"rack": "7"},
            "service": {"id": "db-1", "service": "db", "tags": ["primary"], "port": 5432},
            "check": {"name": "db", "checkid": "db", "serviceid": "db-1", "status": "passing"},
        },
    )
    assert await client.call("catalog.datacenters") == ["dc1"]
    nodes = by("Node", await client.call("catalog.nodes"))
    assert nodes["outside"]["Meta"] == {"rack": "7"}
    assert (await client.call("catalog.services"))["db"] == ["primary"]
    (found,) = await client.call("catalog.service.nodes", {"service": "db", "tag": "primary"})
    assert (found["Node"], found["ServicePort"]) == ("outside", 5432)
    services = await client.call("catalog.node.services", "outside")
    assert list(services["Services"]) == ["db-1"]
    await client.call("catalog.deregister", {"node": "outside", "serviceid": "db-1"})
    assert await client.call("catalog.service.nodes", "db") == []
    await client.call("catalog.deregister", "outside")
    assert "outside" not in by("Node", await client.call("catalog.nodes"))


async def test_a_watch_of_health_sees_a_check_fail_and_pass_again(client: Client) -> None:
    watch = client.send(
        "watch", "health.service", {"service": "web", "passing": True, "wait": WAIT}
    )
    (entry,) = await client.next(watch)
    assert (entry["Node"]["Node"], entry["Service"]["Port"]) == ("one", 80)
    await client.call("agent.check.fail", {"id": "service:web", "note": "down"})
    assert await client.next(watch) == []
    (check,) = await client.call("health.checks", "web")
    assert (check["Status"], check["Output"]) == ("critical", "down")
    assert [c["CheckID"] for c in await client.call("health.state", "critical")] == ["service:web"]
    assert "service:web" in by("CheckID", await client.call("health.node", "one"))
    await client.call("agent.check.pass", "service:web")
    assert [entry["Service"]["ID"] for entry in await client.next(watch)] == ["web"]
    await client.call("end", watch)


async def test_leader_and_peers_can_be_read(client: Client) -> None:
    leader = await client.call("status.leader")
    assert await client.call("status.peers") == [leader]


async def test_keys_are_written_listed_watched_and_deleted(client: Client) -> None:
    assert await client.call("kv.set", "app/é", "one", {"flags": 42}) is True
    watch = client.send("watch", "kv.get", {"key": "app/é"})
    entry = await client.next(watch)
    assert (entry["Key"], entry["Value"], entry["Flags"]) == ("app/é", "one", 42)
    for done in (True, None):  # the package turns `false` into undefined
        assert await client.call("kv.set", "app/é", "two", {"cas": entry["ModifyIndex"]}) is done
    assert (await client.next(watch))["Value"] == "two"
    assert await client.call("kv.keys", "app/") == ["app/é"]
    assert await client.call("kv.del", {"key": "app/", "recurse": True}) is True
    assert await client.next(watch) is None
    await client.call("end", watch)


async def test_a_transaction_locks_a_key_only_while_its_session_exists(client: Client) -> None:
    session = (await client.call("session.create", {"ttl": "60s", "lockdelay": "0s"}))["ID"]
    shown = await client.call("session.get", session)
    assert await client.call("session.renew", session) == [shown]
    assert shown in await client.call("session.node", "one")
    assert shown in await client.call("session.list")
    lock = [{"KV": {"Verb": "lock", "Key": "txn", "Session": session}}]
    assert (await client.call("transaction.create", lock))["Results"][0]["KV"]["Session"] == session
    await client.call("session.destroy", session)
    assert await client.call("session.get", session) is None
    with pytest.raises(CallError, match="conflict"):
        await client.call("transaction.create", lock)


async def test_the_lock_of_version_0_is_handed_over_and_lost(client: Client) -> None:
    options = {"key": "lock", "lockRetryTime": "10ms"}
    first = client.send("lock", options)
    assert await client.next(first) == "acquire"
    second = client.send("lock", options)
    assert await client.next(second) == "retry"
    await client.call("end", first)
    assert [await client.next(first), await client.next(second)] == ["release", "acquire"]
    await client.call("session.destroy", (await client.call("kv.get", "lock"))["Session"])
    assert await client.next(second) == "release"


async def test_legacy_tokens_are_managed_and_enforced(acl_server: LocalAgent) -> None:
    async with connected(acl_server) as client:

        async def acl(verb: str, **options: str) -> Any:
            return await client.call(f"acl.legacy.{verb}", {"token": MASTER, **options})

        token = (await acl("create", name="app"))["ID"]
        write = "kv.set", "app/a", "1", {"token": token}
        with pytest.raises(CallError, match="Permission denied"):
            await client.call(*write)
        await acl("update", id=token, rules=RULES)
        assert await client.call(*write) is True
        clone = (await acl("clone", id=token))["ID"]
        assert (await acl("get", id=clone))["Rules"] == RULES
        assert {token, clone} <= by("ID", await acl("list")).keys()
        await acl("destroy", id=token)
        with pytest.raises(CallError, match="ACL not found"):
            await client.call(*write)
        assert (await client.call("acl.replication"))["Enabled"] is False
