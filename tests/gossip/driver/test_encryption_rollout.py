"""The documented encryption rollout on a running pool that contains an outsider."""

import asyncio
from base64 import b64encode, urlsafe_b64encode
from typing import Any
lazy from collections.abc import Iterable

import pytest

from agent.config.schema import AgentConfig
from gossip import Cluster, Config, JoinError, MemberStatus
from gossip.serf.queries.incoming import IN_THE_CLEAR
from gossip.wire.keyring import encode_key
from gossip.wire.messages import UserMessage
from gossip.wire.serf import KeyRequest, Query, Relay
from simulations.virtual import VirtualLoop
from simulations.world.trace import Trace
from tests.support.virtual_time import in_virtual_time
lazy from gossip import KeyResult

pytestmark = pytest.mark.slow

KEY, NEW, FORGED = bytes(range(32)), bytes(range(50, 82)), b"\x66" * 32
NAMES = ["one", "two", "three"]
STEPS: list[dict[str, Any]] = [
    {
        "encrypt": encode_key(KEY),
        "encrypt_verify_incoming": False,
        "encrypt_verify_outgoing": False,
    },
    {"encrypt": encode_key(KEY), "encrypt_verify_incoming": False},
    {"encrypt": encode_key(KEY)},
]
"""What the configuration of every member says at each step; each needs a restart."""


class Wiretap(Trace):
    """Keeps every byte that is sent, by the machine that gets it."""

    def __init__(self) -> None:
        super().__init__()
        self.heard: dict[str, bytearray] = {}
        self.packets: dict[bytes, None] = {}

    def add(self, at: float, kind: str, source: str, target: str, data: bytes) -> None:
        self.heard.setdefault(target, bytearray()).extend(data)
        if kind in {"packet", "dropped"}:
            self.packets[data] = None
        super().add(at, kind, source, target, data)

    def betrays(self, key: bytes) -> list[str]:
        """Return the machines that received a key in any encoding."""
        texts = [
            b64encode(key),
            urlsafe_b64encode(key),
            key.hex().encode(),
            str(list(key)).encode(),
        ]
        spellings = [key, *(text.rstrip(b"=") for text in texts), key.hex().upper().encode()]
        return [to for to, data in self.heard.items() if any(s in data for s in spellings)]


class Pool:
    """Three members with the configuration of an agent, and a stranger without a key."""

    def __init__(self) -> None:
        loop = asyncio.get_running_loop()
        assert isinstance(loop, VirtualLoop)
        self.loop = loop
        self.tap = loop.trace = Wiretap()
        self.members: dict[str, Cluster] = {}
        self.stranger = Cluster(Config.lan("stranger"))

    async def restart(self, name: str, **settings: Any) -> None:
        """Stop a member without leaving and restart it with other settings."""
        if name in self.members:
            await self.members.pop(name).close()
        config = AgentConfig(node_name=name, data_dir="/unused", **settings)
        cluster = Cluster(config.gossip_config("00000000-0000-0000-0000-000000000000"))
        await cluster.start()
        others = ["{}:{}".format(*other.local_address) for other in self.members.values()]
        self.members[name] = cluster
        if others:
            await cluster.join(others)

    async def until_alive(self, *names: str) -> None:
        """Wait until all members see these ones alive, and nobody else."""
        async with asyncio.timeout(120):
            for cluster in self.members.values():
                while {m.name for m in cluster.members() if m.status is MemberStatus.ALIVE} != set(
                    names
                ):
                    await cluster.members_changed(cluster.members_version)

    def rings(self) -> set[tuple[bytes, ...]]:
        return {c.node.keyring.keys if c.node.keyring else () for c in self.members.values()}

    async def attack(self) -> list[KeyResult]:
        """The stranger lists and changes keys in every way there is, without any effect."""
        before, keys = self.rings(), self.stranger.keys
        await self.send_to_all(self.forged_packets())
        results = [
            await keys.list(relay_factor=2),
            await keys.install(FORGED),
            await keys.use(FORGED),
            await keys.remove(KEY),
        ]
        assert self.rings() == before
        assert not any(result.ok or result.keys or result.primary_keys for result in results)
        return results

    def forged_packets(self) -> list[bytes]:
        """Unencrypted key queries that contain a key, both direct and wrapped in relays."""
        node = self.stranger.node
        own = node.membership.own.info
        queries = [
            Query(
                ltime=node.query_clock.upcoming, id=number, addr=own.addr, port=own.port,
                source_node="one", filters=[], flags=0, relay_factor=2, timeout_ns=10**10,
                name=name, payload=KeyRequest(key).encode(),
            ).encode()
            for number, (name, key) in enumerate(
                [
                    ("_serf_list-keys", b""),
                    ("_serf_install-key", FORGED),
                    ("_serf_use-key", FORGED),
                    ("_serf_remove-key", FORGED),
                ]
            )
        ]  # fmt: skip
        targets = [cluster.node.membership.own.info for cluster in self.members.values()]
        relays = [
            Relay(target.addr, target.port, target.name, query).encode()
            for target in targets
            for query in queries
        ]
        # Relays first: a member ignores a query that it has seen already.
        return [UserMessage(message).encode() for message in relays + queries]

    async def send_to_all(self, packets: Iterable[bytes]) -> None:
        """Send raw packets to every member from a socket of the stranger's machine."""
        with self.loop.on_machine(self.loop.machine_called("stranger")):
            transport, _ = await self.loop.create_datagram_endpoint(asyncio.DatagramProtocol)
        for packet in packets:
            for cluster in self.members.values():
                transport.sendto(packet, cluster.local_address)
            await asyncio.sleep(0.01)  # virtual: relayed copies arrive before direct ones
        transport.close()

    async def close(self) -> None:
        for cluster in [self.stranger, *self.members.values()]:
            await cluster.close()


async def roll_out() -> None:
    pool = Pool()
    for name in NAMES:
        await pool.restart(name)
    await pool.stranger.start()
    await pool.stranger.join(["{}:{}".format(*pool.members["one"].local_address)])
    await pool.until_alive(*NAMES, "stranger")

    for number, step in enumerate(STEPS):
        for name in NAMES:
            await pool.restart(name, **step)
            if number == 0:
                await pool.until_alive(*NAMES, "stranger")
            results = await pool.attack()
            if number == 0:
                # Members with a key do not pass these queries on, so not every one reaches
                # everybody.
                told = {text for result in results for text in [result.messages.get(name)] if text}
                assert told <= {IN_THE_CLEAR}
            if number < 2:  # afterwards packets in plain text are refused as a whole
                assert pool.members[name].node.stats["key_queries_in_clear"] >= 4
        listed = await pool.members["one"].keys.list(relay_factor=2)
        assert sorted(listed.answered) == sorted(NAMES)
        assert listed.keys == listed.primary_keys == {encode_key(KEY): 3}

    await pool.until_alive(*NAMES)
    assert pool.tap.betrays(KEY) == []
    with pytest.raises(JoinError, match="Remote state is encrypted"):
        await pool.stranger.join(["{}:{}".format(*pool.members["two"].local_address)])

    for cluster in pool.members.values():
        if any(member.status is MemberStatus.FAILED for member in cluster.members()):
            await cluster.force_leave("stranger")
    steps = [step async for step in pool.members["one"].keys.rotate(NEW)]
    assert [step.problem for step in steps] == [""] * 5
    assert pool.rings() == {(NEW,)}
    await pool.send_to_all(list(pool.tap.packets))
    assert pool.rings() == {(NEW,)}
    assert [pool.tap.betrays(key) for key in (KEY, NEW)] == [[], []]
    await pool.close()


@pytest.mark.promise(
    "Keys travel and are changed only encrypted, also while encryption is rolled out."
)
def test_encryption_is_rolled_out_while_a_stranger_listens_and_learns_no_key() -> None:
    in_virtual_time(roll_out())
