"""The verdict of the real workload runner on model stores, in virtual time."""

import asyncio
import random
import selectors
from types import SimpleNamespace

import pytest

from simulations.cluster.results.cases import cases_of
from simulations.cluster.results.history import Values
from simulations.cluster.results.outcomes import ProgramRun
from simulations.cluster.results.record import Record
from simulations.cluster.workload import runner
from simulations.plans.plan import Plan

pytestmark = pytest.mark.slow

HEAL = 4
KEYS = {"write": ["true"], "read": ["true"], "rate": 1, "read_rate": 1}
VERDICTS = {
    "slow": [],
    "late": [],
    "noisy": [],
    "takes writes while it loads": [],
    "demotes a node": [],
    "loses": ["lost"],
    "a late node rolls back": ["lost"],
    "invents": ["never written"],
    "wedges": ["did not recover"],
    "rolls back": ["lost"],
    "drops an unknown write": ["vanished"],
}


class JumpingClock(selectors.SelectSelector):
    now = 0.0

    def select(self, timeout=None):
        self.now += timeout
        return []


class Store:
    """Has an outage from second 3 until some time after the heal. `kind` says what that does."""

    def __init__(self, kind, seed, clock):
        self.kind = kind
        self.clock = clock
        self.dice = random.Random(seed)
        self.back_at = HEAL + self.dice.uniform(0, 11)
        self.victim = self.dice.randint(1, 3)
        self.visible_at = {}

    async def write(self, write, _limit):
        await self.travel(write)
        down = self.kind in {"late", "rolls back"} and write.end < self.back_at
        if write.node == "node-001":
            down |= self.kind == "demotes a node"
            down |= self.kind == "a late node rolls back" and write.end < self.back_at
        if write.end > 3 and (down or self.kind == "wedges"):
            write.why = "no leader"
            return
        if write.value == self.victim and self.kind == "drops an unknown write":
            write.why = "timeout"
        delayed = self.kind == "slow" and self.dice.random() < 0.5
        self.visible_at[write.value] = self.back_at if delayed else 0

    async def read(self, read, _limit):
        await self.travel(read)
        values = {value for value, at in self.visible_at.items() if at <= read.end}
        drops_at = {"loses": 0, "rolls back": self.back_at, "drops an unknown write": HEAL}
        drops_at["a late node rolls back"] = self.back_at
        if self.kind in drops_at and read.end >= drops_at[self.kind]:
            values.discard(self.victim)
        if self.kind == "invents":
            values.add(-self.victim)
        if self.kind in {"late", "takes writes while it loads"} and 3 < read.end < self.back_at:
            values.clear()
        if read.ok:
            read.values = Values.of(values)

    async def travel(self, operation):
        await asyncio.sleep(self.dice.uniform(0, 0.4))
        operation.end = self.clock()
        if self.kind == "noisy" and self.dice.random() < 0.2:
            operation.why = "timeout"


@pytest.fixture
def failures(monkeypatch):
    async def drive(kind, seed, forbid=("vanished",), runs=()):
        keys = KEYS | {"agree_within": 12, "stable_for": 2, "forbid": list(forbid)}
        plan = Plan.parse({"nodes": 2, "workload": keys})
        store = Store(kind, seed, loop.time)
        shared = {"is_up": True, "write": store.write, "read": store.read}
        monkeypatch.setattr(
            runner, "Client", lambda _w, _p, host, _c: SimpleNamespace(host=host, **shared)
        )
        hosts = {name: SimpleNamespace(name=name, running=True) for name in plan.workload_nodes()}
        pool = SimpleNamespace(plan=plan, hosts=hosts, runs=runs)
        record = Record("processes")
        workload = runner.WorkloadRunner(plan.workload, pool, record, loop.time, None)
        workload.begin()
        await asyncio.sleep(HEAL)
        await workload.finish()
        return [case.reason for case in cases_of(plan, record) if case.failed]

    def run(*args, **keys):
        clock.now = 0.0
        return loop.run_until_complete(drive(*args, **keys))

    clock = JumpingClock()
    loop = asyncio.SelectorEventLoop(clock)
    loop.time = lambda: clock.now
    yield run
    loop.close()


@pytest.mark.search(seeds=[10])
@pytest.mark.parametrize("seeds", [10, 1000])
@pytest.mark.parametrize("kind", VERDICTS)
def test_a_model_store_gets_its_verdict(failures, kind, seeds):
    for seed in range(seeds):
        assert failures(kind, seed) == VERDICTS[kind], seed


def test_a_vanished_value_is_allowed_by_default(failures):
    assert failures("drops an unknown write", 0, forbid=[]) == []


@pytest.mark.parametrize(("status", "expected"), [(None, []), (1, ["did not recover"])])
def test_only_a_program_that_the_plan_stopped_excuses_the_store(failures, status, expected):
    run = ProgramRun("store", "node-000", 0, ended=3, status=status)

    assert failures("wedges", 0, runs=[run]) == expected
