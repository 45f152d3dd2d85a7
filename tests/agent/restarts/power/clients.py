"""The requests that a pool serves when its power fails, and those that examine it afterwards."""

import base64
import json
import os
from itertools import count
from typing import Any
lazy import random
lazy from collections.abc import Awaitable, Callable

from gossip.wire.keyring import decode_key, encode_key, fingerprint
from tests.agent.restarts.power.record import JOB, LATEST, Found, Kind, Promises
lazy from simulations.local.agent import LocalAgent

__all__ = ["Clients", "node_id_of"]

_KEYRING = "/v1/operator/keyring"


class Clients:
    """The clients of one pool, whose first gossip key is `key`. They send one request at a time.

    Attributes:
        promises: follows every answer.
        fired: the sender of each accepted event, until the caller replaces the dictionary.
    """

    def __init__(self, agents: list[LocalAgent], key: bytes, dice: random.Random) -> None:
        self.promises = Promises({_thing(key)})
        self.fired: dict[str, str] = {}
        self._agents = agents
        self._dice = dice
        self._keys = [key]
        self._numbers = count(1)

    async def work(self, kind: Kind, deployer: LocalAgent) -> None:
        """Do one piece of work. Only `deployer` deploys, so that a later label is a newer event."""
        anyone = self._dice.choice(self._agents)
        match kind:
            case Kind.EVENTS:
                await self.fire(anyone, "note")
            case Kind.HANDLERS | Kind.JOINED:
                await self.fire(anyone, JOB)
                # Without a wait for the handlers, most deployments would be superseded.
                await self.fire(deployer, LATEST, self._dice.choice(("?receipts=handled", "")))
            case Kind.RETAINED:
                await self._retain(deployer)
            case Kind.WRITES:
                await self._write(anyone)
            case _:
                await self._rotate()

    async def fire(self, agent: LocalAgent, name: str, query: str = "") -> str:
        """Fire an event, and return its label."""
        label = f"{name}-{next(self._numbers):06}"
        await agent.call("PUT", f"/v1/event/fire/{name}{query}", label.encode())
        self.fired[label] = agent.name
        return label

    async def _retain(self, agent: LocalAgent) -> None:
        self.promises.version = await self.fire(agent, LATEST, "?retain")
        name = f"setting{next(self._numbers)}"
        await self.fire(agent, name, "?retain")
        await self._keep_or_remove(
            f"retained/{name}", lambda: agent.call("DELETE", f"/v1/event/retained/{name}")
        )

    async def _write(self, agent: LocalAgent) -> None:
        number = next(self._numbers)
        path = f"/v1/kv/{number}"
        if (await agent.call("PUT", path, b"value")).json():
            await self._keep_or_remove(f"kv/{number}", lambda: agent.call("DELETE", path))
        service = json.dumps({"Name": f"s{number}"}).encode()
        await agent.call("PUT", "/v1/agent/service/register", service)
        await self._keep_or_remove(
            f"service/{agent.name}/s{number}",
            lambda: agent.call("PUT", f"/v1/agent/service/deregister/s{number}"),
        )

    async def _keep_or_remove(self, thing: str, remove: Callable[[], Awaitable[object]]) -> None:
        if self._dice.random() < 0.5:
            self.promises.present.add(thing)
        else:
            await remove()
            self.promises.absent.add(thing)

    async def _rotate(self) -> None:
        """Rotate to a new key. That also removes the keys of a rotation that a cut has ended."""
        new = os.urandom(32)
        self._keys.append(new)
        await self._change_key("POST", new)
        self.promises.present.add(_thing(new))
        await self._change_key("PUT", new)
        for old in self._keys[:-1]:
            self.promises.present.discard(_thing(old))
            await self._change_key("DELETE", old)
            self.promises.absent.add(_thing(old))
            self._keys.remove(old)

    async def _change_key(self, method: str, key: bytes) -> None:
        await self._agents[0].call(method, _KEYRING, json.dumps({"Key": encode_key(key)}).encode())

    # Examining

    async def examine(self) -> dict[str, Found]:
        """Return what each member has. Raise OSError while the pool cannot answer."""
        shared = await self._keys_held()
        for agent in self._agents:
            for service in await _get(agent, "/v1/agent/services"):
                shared.add(f"service/{agent.name}/{service}")
        await self._agents[0].call("PUT", "/v1/kv/examined")  # so that the list is never a 404
        shared.update(f"kv/{key}" for key in await _get(self._agents[0], "/v1/kv/?keys"))
        return {agent.name: await _examine(agent, shared) for agent in self._agents}

    async def _keys_held(self) -> set[str]:
        """Return the keys that every member has, and the removed ones that any member has."""
        pools = await _get(self._agents[0], _KEYRING)
        held = [
            (_thing(decode_key(key)), members == pool["NumNodes"])
            for pool in pools
            for key, members in pool["Keys"].items()
        ]
        seen = {thing for thing, _ in held}
        whole = {one for one in seen if held.count((one, True)) == len(pools)}
        return whole | (seen & self.promises.absent)


async def node_id_of(agent: LocalAgent) -> str:
    """Ask an agent for its node ID."""
    return str((await _get(agent, "/v1/agent/self"))["Config"]["NodeID"])


async def _examine(agent: LocalAgent, shared: set[str]) -> Found:
    retained = await _get(agent, "/v1/event/retained")
    labels = {event["Name"]: _label(event) for event in retained["Events"]}
    entries: list[dict[str, Any]] = []
    page, cursor = await agent.feed()
    while page:
        entries += page
        page, cursor = await agent.feed(cursor)
    events = [entry for entry in entries if entry["Kind"] == "event"]
    return Found(
        node_id=await node_id_of(agent),
        things=shared | {f"retained/{name}" for name in labels},
        version=labels.get(LATEST, ""),
        # An event that came without its sequence number has no order.
        feed=[(event["Run"] or event["ID"], _label(event)) for event in events],
        doubts="" if retained["Complete"] else retained["Reason"],
    )


async def _get(agent: LocalAgent, path: str) -> Any:
    return (await agent.call("GET", path)).json()


def _label(event: dict[str, Any]) -> str:
    return base64.b64decode(event["Payload"]).decode()


def _thing(key: bytes) -> str:
    return f"key/{fingerprint(key)}"
