"""A full history drops the joins and leaves of workers first."""

import asyncio

import pytest

from agent.monitoring.incidents import ledger as module
from agent.monitoring.incidents.entry import Entry, Gap
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.routine import Routine
from agent.monitoring.incidents.stored import entry_line
from gossip import Cluster, Config, Workers
from gossip.system.records import read_line
from tests.agent.monitoring.incidents.test_ledger import add, now, opened
from tests.support.agents import eventually, running

pytestmark = pytest.mark.virtual_time
ROOM = 4000
NEAR = 10


@pytest.fixture
def path(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "MAX_ENTRY_BYTES", ROOM)
    monkeypatch.setattr("agent.monitoring.incidents.routine.NEAR", NEAR)
    return tmp_path / "history.log"


async def run_jobs(ledger, names, pause=1):
    routine = Routine("lan", ledger)
    for name in names:
        routine.arrived(name, now(), is_news=True, is_worker=True)
        routine.left(name, now(), is_worker=True)
        ledger.save(now())
        await asyncio.sleep(pause)


def jobs(count, first=0):
    return [f"job-{number:020}" for number in range(first, first + count)]


def names_in(ledger):
    return {name for entry in ledger.entries.values() for name in entry.members}


def listed(ledger):
    entries = (one for one in ledger.entries.values() if one.members)
    return [(one.kind, list(one.members), one.is_of_workers) for one in entries]


@pytest.mark.parametrize("names", [jobs(100), ["job"] * 100], ids=["new names", "one name"])
async def test_jobs_push_out_neither_an_incident_nor_the_join_of_a_machine(path, names, caplog):
    ledger = await opened(path)
    horizon = ledger.horizon
    await add(ledger, "db")
    Routine("lan", ledger).arrived("web", now(), is_news=True, is_worker=False)

    await run_jobs(ledger, names)

    assert names_in(ledger) >= {"db", "web", names[-1]}
    assert sum(len(entry_line(one)) for one in ledger.entries.values()) <= ROOM
    assert ledger.horizon == horizon
    assert "full" not in caplog.text


async def test_the_oldest_jobs_go_first_also_after_a_restart(path):
    ledger = await opened(path)
    await add(ledger, "db")
    await run_jobs(ledger, jobs(7), pause=2 * NEAR)
    await ledger.close(now())
    ledger = await opened(path)
    assert names_in(ledger) == {"db", *jobs(7)}

    await add(ledger, *"abcdefgh")

    assert names_in(ledger) >= {"db", *"abcdefgh", jobs(7)[-1]}
    assert jobs(7)[0] not in names_in(ledger)
    assert listed(await opened(path)) == listed(ledger)


async def test_without_workers_the_oldest_goes_first_whatever_its_kind(path):
    ledger = await opened(path)
    await add(ledger, "db")
    routine = Routine("lan", ledger)
    while "db" in names_in(ledger):
        routine.arrived(f"vm-{now()}", now(), is_news=True, is_worker=False)
        ledger.save(now())
        await asyncio.sleep(2 * NEAR)

    assert ledger.horizon.why is Gap.FULL
    assert {one.kind for one in ledger.entries.values()} == {Kind.JOINED}


async def test_a_history_that_incidents_nearly_fill_is_not_rewritten_for_each_job(
    path, monkeypatch
):
    ledger = await opened(path)
    ledger.put(Entry("x" * (ROOM - 300), Kind.FAILED, "lan", now(), now(), {"db": now()}))
    await run_jobs(ledger, jobs(1))
    rewrites = []
    monkeypatch.setattr(module, "write_private", lambda *arguments: rewrites.append(arguments))

    await run_jobs(ledger, jobs(30, first=1))

    assert not rewrites
    assert "db" in names_in(ledger)


async def test_workers_and_machines_share_no_entry(path):
    ledger = await opened(path)
    routine = Routine("lan", ledger)

    for name in ("job-1", "web-1", "job-2", "web-2"):
        routine.left(name, now(), is_worker=name.startswith("job"))

    assert listed(ledger) == [
        (Kind.LEFT, ["job-1", "job-2"], True),
        (Kind.LEFT, ["web-1", "web-2"], False),
    ]


@pytest.mark.parametrize("was_worker", [False, True])
@pytest.mark.parametrize("is_worker", [False, True])
async def test_a_restart_is_a_workers_only_if_both_starts_were(path, was_worker, is_worker):
    ledger = await opened(path)
    routine = Routine("lan", ledger)

    routine.left("web", now(), is_worker=was_worker)
    routine.arrived("web", now(), is_news=True, is_worker=is_worker)

    assert listed(ledger) == [(Kind.RESTARTED, ["web"], was_worker and is_worker)]


async def test_the_entries_of_workers_are_marked_by_one_field(path):
    await run_jobs(await opened(path), jobs(100))

    records = [read_line(text) for text in path.read_bytes().splitlines()[1:]]

    fields = {name for kind, value in records if kind == "entry" for name in value}
    released = {"id", "kind", "pool", "start", "end", "members", "down", "evidence", "number"}
    assert fields - released == {"is_of_workers"}
    assert {kind for kind, _ in records} == {"horizon", "entry", "seen"}


async def test_an_agent_tells_workers_by_their_mark():
    async with running() as agent:
        await agent.monitor.start()
        ledger = agent.monitor.incidents.ledger
        for name, workers in (("job", Workers(range(17990, 17992))), ("web", None)):
            config = Config.lan(name, bind="127.0.0.1", port=0)
            async with Cluster(config, seeds=[agent.gossip], workers=workers) as member:
                await member.leave()

        await eventually(lambda: len(listed(ledger)) == 4, within=30)

    assert listed(ledger) == [
        (Kind.JOINED, ["job"], True),
        (Kind.LEFT, ["job"], True),
        (Kind.JOINED, ["web"], False),
        (Kind.LEFT, ["web"], False),
    ]
