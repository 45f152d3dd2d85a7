"""Runs the rounds: work, a power cut, a start, new events, and a look at what is left."""

import asyncio
import contextlib
import copy
import random
from itertools import count, islice
lazy from collections.abc import Callable, Iterator, Sequence
lazy from pathlib import Path

from simulations.cluster.cluster import leader_of
from simulations.local.wait import eventually
from tests.agent.restarts.power.clients import Clients, node_id_of
from tests.agent.restarts.power.machines import Machines
from tests.agent.restarts.power.record import JOB, LATEST, MEMBERS, Cut, Kind, Record
from tests.agent.restarts.power.rules import FINAL, judge
lazy from simulations.local.agent import LocalAgent

__all__ = ["cut_power", "schedule"]

WITHIN = 45.0
"""Seconds for each step of a recovery. Members compare their states at least every 30 s."""
SHORTEST_WORK, LONGEST_WORK = 0.3, 1.0
"""Seconds from the first acknowledged request to the cut."""
WRITE_BACK_INTERVAL = 0.05
_NEW_POOL = (Kind.BOOT, Kind.JOINED)


def schedule(kinds: Sequence[Kind], dice: random.Random) -> Iterator[Cut]:
    """Yield cuts without end. Two passes over `kinds` cut each at all members and at one."""
    for number in count():
        for place, kind in enumerate(kinds):
            yield Cut(kind, (dice.choice(MEMBERS),) if (number + place) % 2 else MEMBERS)


async def cut_power(
    cycles: int,
    folder: Path,
    *,
    seed: int,
    kinds: Sequence[Kind] = tuple(Kind),
    progress: Callable[[str], object] = lambda _: None,
) -> list[Record]:
    """Make `cycles` cuts, and return the record of each pool. Call `private_mounts` first.

    `seed` fixes who is cut, but not the timing of the processes. `folder` must be empty.
    """
    dice = random.Random(seed)
    cuts = list(islice(schedule(kinds, dice), cycles))
    records: list[Record] = []
    while cuts:
        async with contextlib.AsyncExitStack() as stack:
            pool = _Pool(Machines(folder / f"pool-{len(records) + 1}", stack), dice)
            records.append(pool.record)
            while cuts and pool.can_take(cuts[0]):
                await pool.play(cut := cuts.pop(0))
                wrong = judge(pool.record)[-1]
                progress(f"{cycles - len(cuts)}/{cycles} {cut.title}: {wrong or 'ok'}")
    return records


class _Pool:
    """Plays the rounds of one pool, and keeps their `record`."""

    def __init__(self, machines: Machines, dice: random.Random) -> None:
        self._machines = machines
        self._cluster = machines.cluster
        self._dice = dice
        self._clients = Clients(self._cluster.agents, machines.key, dice)
        self.record = Record(runs=machines.journal.history.runs)

    def can_take(self, cut: Cut) -> bool:
        """Whether a cut can be this pool's next. After a violation, later cuts would repeat it."""
        return not self.record.cuts or not (cut.kind in _NEW_POOL or any(judge(self.record)))

    async def play(self, cut: Cut) -> None:
        """Play one round, and fill in `cut`."""
        is_first = not self.record.cuts
        self.record.cuts.append(cut)
        cut.at = self._machines.journal.now()
        try:
            if cut.kind is Kind.BOOT:
                await self._cut_first_start(cut)
            else:
                if is_first:
                    await self._cluster.start()
                    await self._join()
                await self._cut_work(cut)
            await self._recover(cut)
            await self._examine(cut)
        except (OSError, RuntimeError) as error:  # a timeout, or an agent that has ended
            cut.stuck = str(error)

    async def _join(self) -> None:
        await self._cluster.join()
        await self._cluster.complete(within=WITHIN)
        await leader_of(self._cluster.servers(), within=WITHIN)

    async def _cut_first_start(self, cut: Cut) -> None:
        """Cut once a first start has made some files, or has ended."""
        member = self._dice.choice(cut.members)
        files = self._dice.randint(1, 12)
        starting = asyncio.ensure_future(self._cluster.start())
        try:
            await eventually(
                lambda: starting.done() or len(self._machines.files(member)) >= files,
                within=WITHIN,
                every=0.001,
            )
            await eventually(lambda: len(self._cluster.running()) == len(MEMBERS), within=WITHIN)
            self._cut(cut)
        finally:
            await _cancel(starting)

    async def _cut_work(self, cut: Cut) -> None:
        for name, agent in self._machines.agents.items():
            cut.node_ids[name] = await node_id_of(agent)
        self._clients.fired = cut.fired
        deployer = self._dice.choice(self._cluster.agents)
        working = asyncio.create_task(self._keep_working(cut, deployer))
        try:
            await eventually(lambda: cut.acknowledged or working.done(), within=WITHIN)
            writes_back = cut.kind is not Kind.JOINED and self._dice.random() < 0.5
            seconds = self._dice.uniform(SHORTEST_WORK, LONGEST_WORK)
            for _ in range(round(seconds / WRITE_BACK_INTERVAL)):
                await asyncio.sleep(WRITE_BACK_INTERVAL)
                if writes_back:
                    self._machines.write_back(self._dice)
            if working.done():
                working.result()  # raises the error of a request
            self._cut(cut)
        finally:
            await _cancel(working)
            self._clients.fired = {}

    async def _keep_working(self, cut: Cut, deployer: LocalAgent) -> None:
        while True:
            await self._clients.work(cut.kind, deployer)
            cut.acknowledged += 1

    def _cut(self, cut: Cut) -> None:
        self._machines.cut(cut.members)
        cut.warned = set(filter(self._machines.has_warned_of_its_disk, cut.members))
        cut.promises = copy.deepcopy(self._clients.promises)

    async def _recover(self, cut: Cut) -> None:
        """Start the members again. Events are fired as soon as any member is up."""
        await self._machines.restore(cut.members)
        cut.at = self._machines.journal.now()
        down = self._dice.sample(cut.members, len(cut.members))
        if len(down) == len(MEMBERS):
            await self._machines.start([first := down.pop()])
            await self._machines.agents[first].ready(WITHIN)
        if cut.kind is not Kind.BOOT:
            sender = self._dice.choice(self._cluster.running())
            cut.later.append(await self._clients.fire(sender, JOB))
        await self._machines.start(down)
        await asyncio.gather(*(agent.ready(WITHIN) for agent in self._cluster.agents))
        if cut.kind is Kind.BOOT:
            await self._cluster.join()
        await self._cluster.complete(within=WITHIN)

    async def _examine(self, cut: Cut) -> None:
        """Let the handlers catch up, deploy once more, and wait until no rule is broken."""
        sender = self._dice.choice(self._cluster.agents)
        cut.later.append(await self._clients.fire(sender, JOB, "?receipts=handled"))
        # An early deployment would hide that a handler goes back to the retained event.
        await eventually(self._is_calm, within=WITHIN, what="the handlers catch up", every=0.1)
        cut.later.append(await self._clients.fire(sender, LATEST, "?receipts=handled"))

        async def has_settled() -> bool:
            cut.found = await self._clients.examine()
            self._machines.journal.now()
            return all(line.startswith(FINAL) for line in judge(self.record)[-1])

        try:
            await eventually(has_settled, within=WITHIN, what="the pool answers", every=0.2)
        except TimeoutError:
            if not cut.found:  # otherwise the rules name what is wrong
                raise

    async def _is_calm(self) -> bool:
        for agent in self._cluster.agents:
            if not (await agent.call("GET", "/v1/event/retained")).json()["Complete"]:
                return False
        answer = await self._cluster.agents[0].call("GET", f"/v1/event/receipts/{LATEST}")
        return not answer.json()["Behind"]


async def _cancel(task: asyncio.Future[None]) -> None:
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
