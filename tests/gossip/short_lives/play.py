"""Runs a story on real clusters in virtual time."""

import asyncio
import contextlib
import logging
from functools import partial
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from gossip import Cluster, Config, GossipError, MemberStatus
from simulations.virtual import VirtualLoop
from tests.gossip.short_lives import calls, witness
from tests.support.machines import slow_disks

KEY = bytes(range(32))
PAUSES = (2, 8, 30, 60)
"""Seconds before each look of the witness. A fault must last through three rounds of push/pulls."""


def play(story):
    """Return the witness's faults, and the lives of the jobs."""
    with (
        TemporaryDirectory() as folder,
        asyncio.Runner(loop_factory=partial(VirtualLoop, story.seed)) as runner,
    ):
        pool = Pool(story, runner.get_loop(), Path(folder))
        with listening(Warnings(pool)):
            return runner.run(pool.play()), list(pool.lives.values())


class Warnings(logging.Handler):
    """Gives each warning to the job on whose machine it was logged."""

    def __init__(self, pool):
        super().__init__(logging.WARNING)
        self._pool = pool

    def emit(self, record):
        machine = self._pool.loop.current
        if machine and (life := self._pool.lives.get(machine.name)):
            life.warnings.append(record.getMessage())


@contextlib.contextmanager
def listening(handler):
    logger = logging.getLogger("gossip")
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


async def until(condition):
    while not condition():  # noqa: ASYNC110 - virtual time, with the loop's own limit
        await asyncio.sleep(0.2)


def drop_connections(loop, is_dropped):
    """Drop each new connection for which `is_dropped(source, target)` holds, given their names."""
    connect = loop.wires.connect

    async def connect_unless_dropped(machine, address):
        target = next(one for one in loop.machines.values() if one.ip == address[0])
        while is_dropped(machine.name, target.name):  # noqa: ASYNC110 - as TCP retransmits
            await asyncio.sleep(1)
        return await connect(machine, address)

    loop.wires.connect = connect_unless_dropped


class Leaver:
    """A member whose handler closes it as its first act. It is its own witness."""

    def __init__(self, cluster, event, *, fails):
        self.cluster = cluster
        self.name = cluster.config.name
        self.has_begun = self.has_failed = False
        self._fails = fails
        self._closing = None
        cluster.on_event(event, self._handle)

    async def _handle(self, _event):
        self.has_begun = True
        self._closing = asyncio.create_task(self.cluster.close())
        await asyncio.sleep(0.3)
        if self._fails:
            self.has_failed = True
            raise RuntimeError("the deployment broke")


class Pool:
    """The members of one story, each on a machine of its name."""

    def __init__(self, story, loop, folder):
        self.story = story
        self.loop = loop
        self.residents = []
        self.lives = {}
        self._folder = folder
        self._clusters = {}
        self._removed = set()
        self._failed_before = {}

    async def play(self):
        async with asyncio.TaskGroup() as listeners:
            try:
                await self._found(listeners)
                await self._lose_members()
                self._disturb_network()
                with slow_disks(self.story.disk_time):
                    await self._run_jobs()
                self._mend_network()
                return await self._lasting_faults()
            finally:
                for name in self._clusters:
                    await self.loop.machine_called(name).kill()

    async def _lasting_faults(self):
        for pause in PAUSES:
            await asyncio.sleep(pause)
            holdings = {one.name: await one.holdings() for one in self.residents}
            if not (faults := witness.judge(self.lives.values(), holdings)):
                break
        return faults

    # What the calls need to know

    def known_failures(self):
        """Return the members that all residents list as failed, and that no job is to remove."""
        return sorted(set.intersection(*(one.failures() for one in self.residents)) - self._removed)

    def failures_before(self, cluster):
        """Return the `known_failures` from before a job's start. It does not list mere suspects."""
        return self._failed_before[cluster.config.name].intersection(self.known_failures())

    def take_failure(self):
        """Return one of `known_failures` for a job to remove, or None. A job's tags must stay listed."""
        tagged = {job.name for job in self.story.jobs if "set_tags" in job.calls}
        name = next((one for one in self.known_failures() if one not in tagged), None)
        self._removed.add(name)
        return name

    def ending_of(self, cluster):
        return next(job.ending for job in self.story.jobs if job.name == cluster.config.name)

    def can_reach_all(self, cluster):
        """Whether a query must reach all residents: the sender takes no dead member for alive."""
        alive = [one.name for one in cluster.members() if one.status is MemberStatus.ALIVE]
        all_run = not any(self._clusters[name].closed.done() for name in alive)
        has_company = self.story.at_once and cluster.config.name in self.lives
        return self.story.has_clear_network and all_run and not has_company

    @contextlib.asynccontextmanager
    async def leaver(self, subject, job):
        """Start a member for one event, and wait until the job lists it. It ends with the block."""
        name = f"leaver-{subject}"
        dice = Random(f"{self.story.seed} {subject}")
        seeds = [self.residents[0].cluster.local_address]
        leaver = Leaver(self._new_cluster(name, seeds=seeds), subject, fails=dice.random() < 0.5)
        with self._on(name):
            await leaver.cluster.start()
        try:
            async with asyncio.timeout(10):
                await until(lambda: job.member(name) and leaver.cluster.member(job.config.name))
            yield leaver
        finally:
            with self._on(name):
                await leaver.cluster.close()

    def stall_a_resident(self):
        """In half of the healthy stories, make ``retain`` wait for a paused resident."""
        if self.story.is_healthy and not self.story.at_once and self.story.seed % 2:
            self.loop.machine_called(self.residents[-1].name).pause(1.9)

    # The pool before the jobs

    def _new_cluster(self, name, *, has_files=False, tags=None, **options):
        keys = [KEY] if self.story.is_encrypted else []
        if self.residents:
            keys = self.residents[0].cluster.gossip_keys()
        config = Config.lan(name, keys=keys, tags=tags or {})
        event_log = self._folder / name if has_files else None
        self._clusters[name] = Cluster(config, event_log=event_log, **options)
        return self._clusters[name]

    def _on(self, name):
        return self.loop.on_machine(self.loop.machine_called(name))

    async def _found(self, listeners):
        story = self.story
        names = [f"dead-{number}" for number in range(story.dead)]
        names += [f"left-{number}" for number in range(story.left)]
        names += [f"resident-{number}" for number in range(story.residents)]
        for name in names:
            role = name.partition("-")[0]
            cluster = self._new_cluster(name, has_files=role == "resident", tags={"role": role})
            if role == "resident":
                self.residents.append(witness.Resident(cluster))
                listeners.create_task(self.residents[-1].listen())
            with self._on(name):
                await cluster.start()
                if name != names[0]:
                    await cluster.join(self._clusters[names[0]].local_address)
        clusters = self._clusters.values()
        await until(lambda: all(one.count(MemberStatus.ALIVE) == len(names) for one in clusters))
        for job in story.jobs:
            for call, subject in subjects(job):
                if call in {"forget", "read_retained"}:
                    await self.residents[0].cluster.fire(subject, retain=True)
        await asyncio.sleep(3)  # the gossip of the joins ends

    async def _lose_members(self):
        story = self.story
        for number in range(story.left):
            await self._clusters[f"left-{number}"].leave()
            await self._clusters[f"left-{number}"].close()
        dead = [f"dead-{number}" for number in range(story.dead)]
        for name in dead:
            await self.loop.machine_called(name).kill()
        if story.are_dead_silent:
            self.loop.network.partition("off", [dead])
        if story.dead_for is not None:
            await asyncio.sleep(story.dead_for)
        elif dead:
            await until(lambda: self.known_failures() == dead)
            await self._call_the_roll()

    async def _call_the_roll(self):
        """A job never lists old deaths as gossip targets, so a resident has to query beside them."""
        asker = self.residents[0]
        life = self.lives["roll call"] = witness.Life("roll call", may_be_warned=True)
        for subject in ("roll-1", "roll-2", "roll-3"):
            life.promises += [one async for one in calls.query(asker.cluster, subject, self)]

    # The network

    def _disturb_network(self):
        network = self.loop.network
        network.weather.loss = self.story.loss
        match self.story.blocked:
            case "TCP to jobs":
                drop_connections(self.loop, lambda _, to: to in self.lives)
            case "TCP from jobs":
                drop_connections(self.loop, lambda of, _: self._is_joined_job(of))
            case "UDP to jobs":
                network.cut("port", lambda _, to: to.name in self.lives, udp_only=True)
            case "UDP from jobs":
                network.cut("port", lambda of, _: of.name in self.lives, udp_only=True)

    def _is_joined_job(self, name):
        return name in self.lives and self._clusters[name].internals.has_joined

    def _mend_network(self):
        self.loop.network.weather.loss = 0.0
        self.loop.network.mend("port")

    # The jobs

    async def _run_jobs(self):
        if self.story.at_once:
            await asyncio.gather(*map(self._run_job, self.story.jobs))
        else:
            for job in self.story.jobs:
                await self._run_job(job)

    async def _run_job(self, job):
        may_be_warned = not self.story.is_healthy or job.ending == "cancelled close"
        self.lives[job.name] = witness.Life(job.name, may_be_warned)
        self._failed_before[job.name] = set(self.known_failures())
        seed = self.residents[job.seed].cluster.local_address
        seeds = [seed] if job.ending == "block" else None
        with self._on(job.name), contextlib.suppress(GossipError, TimeoutError):
            cluster = self._new_cluster(job.name, has_files=job.has_files, seeds=seeds)
            async with cluster:
                if seeds is None:
                    await cluster.join(seed)
                await self._make_calls(job, cluster)
                if job.ending == "leave":
                    await cluster.leave()
                elif job.ending == "cancelled close":
                    await asyncio.wait_for(cluster.close(), 0.001)

    async def _make_calls(self, job, cluster):
        life = self.lives[job.name]
        for call, subject in subjects(job):
            with contextlib.suppress(GossipError, TimeoutError):
                life.promises += [one async for one in calls.CALLS[call](cluster, subject, self)]
            for resident in self.residents:
                resident.note_keys()


def subjects(job):
    """Return each call of a job with a name that no other call has."""
    return [(call, f"{job.name}.{number}.{call}") for number, call in enumerate(job.calls)]
