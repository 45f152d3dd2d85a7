"""The observer on each node. It sends beacons to its peers, and logs those sent and received.

It runs as a coroutine in virtual time, and as a program beside an agent. It imports only the
standard library, so that it starts quickly.
"""

import asyncio
import contextlib
import itertools
import json
import os
import re
import sys
from pathlib import Path

TICK = 0.1
_FIRST_PING = 1 << 30  # a member's own sequence numbers are lower


class Probe(asyncio.DatagramProtocol):
    """`job` names the `peers`, those whose members are `pinged`, and those it `connects` to."""

    def __init__(self, name, job, host, clock, log):
        self.name, self.job, self.clock, self.log = name, job, clock, log
        self._origin = {"source": name, "host": host, "started": clock()}
        self._pings = []

    def beacon(self, kind, target):
        beacon = {"kind": kind, "target": target, "sent": self.clock(), **self._origin}
        self.log(beacon)
        return beacon

    def datagrams(self, tick):
        """Yield a peer, whether the datagram is for its member or its probe, and the bytes."""
        for peer in self.job["peers"]:
            yield peer, "probe", json.dumps(self.beacon("datagram", peer)).encode()
        for peer in self.job["pinged"] if tick % 3 == 0 else ():
            number = _FIRST_PING + len(self._pings)
            self._pings.append(self.beacon("ping", peer))
            yield peer, "member", b"\x00\x81\xa5SeqNo\xce" + number.to_bytes(4)

    def datagram_received(self, data, _address=None):
        if data.startswith(b"{"):
            self.log(json.loads(data) | {"received": self.clock()})
        elif self._pings and (ack := re.search(b"SeqNo\xce(\x40...)", data, re.DOTALL)):
            self.log(self._pings[int.from_bytes(ack[1]) - _FIRST_PING] | {"received": self.clock()})


async def observe(folder, name, host, port, member):
    """Run a probe. The probes find their jobs and each other's addresses in `folder`."""
    loop = asyncio.get_running_loop()

    def address(peer, of):
        with open(f"{folder}/{peer}.address", "rb", 0) as file:  # noqa: PTH123 - this is faster
            return tuple(json.loads(file.read())[of])

    async def accept(reader, writer):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            probe.datagram_received(await reader.read())

    async def connect(peer):
        """Hold a connection, so that a partition begins while it is open. Then write and close."""
        while True:
            with contextlib.suppress(OSError):
                async with asyncio.timeout(1):
                    _, writer = await asyncio.open_connection(*address(peer, "probe"))
                with contextlib.closing(writer):
                    await asyncio.sleep(5 * TICK)
                    writer.write(json.dumps(probe.beacon("connection", peer)).encode())
                continue
            await asyncio.sleep(TICK)

    def log(beacon):
        peer = beacon["target"] if beacon["source"] == name else beacon["source"]
        logs[peer].write(json.dumps(beacon) + "\n")

    job = json.loads((folder / "jobs").read_text())[name]
    probe = Probe(name, job, host, loop.time, log)
    with contextlib.ExitStack() as stack:
        paths = {peer: folder / f"{name}+{peer}.log" for peer in job["peers"]}
        logs = {peer: stack.enter_context(path.open("a", 1)) for peer, path in paths.items()}
        udp, _ = await loop.create_datagram_endpoint(lambda: probe, (host, port))
        stack.callback(udp.close)
        stack.callback((await asyncio.start_server(accept, host, port)).close)
        own = {"probe": (host, port), "member": (host, int(member.split(":")[1]))}
        (folder / f"{name}.new").write_text(json.dumps(own))
        (folder / f"{name}.new").replace(folder / f"{name}.address")
        async with asyncio.TaskGroup() as tasks:
            for peer in job["connects"]:
                tasks.create_task(connect(peer))
            while not all((folder / f"{peer}.address").exists() for peer in job["peers"]):  # noqa: ASYNC110
                await asyncio.sleep(TICK)
            for tick in itertools.count():
                for peer, of, data in probe.datagrams(tick):
                    udp.sendto(data, address(peer, of))
                await asyncio.sleep(TICK)


if __name__ == "__main__":
    name, host, port, seeds = (
        os.environ[key] for key in ("GOSSIP_NODE", "GOSSIP_ADDRESS", "PORT", "GOSSIP_SEEDS")
    )
    asyncio.run(observe(Path(sys.argv[1]), name, host, int(port), seeds.split(",")[0]))
