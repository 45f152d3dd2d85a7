"""After a crash, a member with a snapshot counts the former peers of which it has no news."""

import asyncio

import pytest

from gossip import MemberStatus, Workers
from gossip.delivery.deliverer import NOT_BACK
from gossip.internals import REJOIN_WAIT
from gossip.serf.event_log.verdict import BAD_STATE
from gossip.serf.status.awaited import RETURN_TIMEOUT
from gossip.serf.status.failures import SharedFailures
from simulations.replay.replay import Replay
from tests.gossip.short_lives.test_verdicts import HOST, KEY, KEYED, NEW_KEY, PORTS, rotate
from tests.support.machines import machines, until

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


@pytest.fixture
async def pool():
    async with machines() as pool:
        await pool.start("seed", settings=KEYED)
        yield pool


@pytest.fixture
def start_job(pool, tmp_path):
    def start(settings=KEYED, **options):
        return pool.start("job", settings=settings, snapshot=tmp_path / "snapshot", **options)

    return start


@pytest.fixture
def crash_job(pool):
    async def crash():
        await pool.settle()
        await pool.machine("job").kill()

    return crash


@pytest.fixture
def close_job(pool, start_job):
    async def close():
        """A member with seeds leaves at its close, so the job first restarts without them."""
        await pool.machine("job").kill()
        await start_job(seeds=None)
        await until(lambda: pool["job"].count(MemberStatus.ALIVE) > 1)
        await pool.call("job", "close")

    return close


@pytest.fixture
def cut_the_power(pool, crash_job):
    async def cut():
        """Kill all members, and start the seed again, which remembers nobody."""
        await crash_job()
        for name in pool.members:
            await pool.machine(name).kill()
        await pool.start("seed", settings=KEYED, seeds=[])

    return cut


@pytest.fixture
async def db_stays_off(pool, start_job, cut_the_power):
    await pool.start("db", settings=KEYED)
    await start_job()
    await cut_the_power()
    await start_job()


async def deliver(pool, **options):
    """Return the job's reason and states. No awaited peer may delay them."""
    began = pool.loop.time()
    receipts = await pool.call("job", "deliver", "deploy", **options)
    assert pool.loop.time() - began < 1
    assert receipts.complete == (not receipts.reason)
    return receipts.reason, {name: one.state for name, one in receipts.members.items()}


COMPLETE = "", {"job": "received", "seed": "received"}


@pytest.mark.usefixtures("db_stays_off")
@pytest.mark.parametrize("handled", [False, True])
async def test_an_awaited_peer_is_silent_and_later_down(pool, handled):
    running = {"job": "received", "seed": "received"}
    assert await deliver(pool, handled=handled) == (NOT_BACK, running | {"db": "silent"})

    await asyncio.sleep(RETURN_TIMEOUT + 1)
    assert await deliver(pool, handled=handled) == (BAD_STATE, running | {"db": "down"})


@pytest.mark.usefixtures("db_stays_off")
async def test_an_awaited_peer_that_returns_gives_its_receipt(pool):
    await pool.start("db", settings=KEYED)
    await until(lambda: pool["job"].member("db"))

    assert await deliver(pool) == ("", dict.fromkeys(["db", "job", "seed"], "received"))


@pytest.mark.usefixtures("db_stays_off")
@pytest.mark.parametrize("prune", [False, True])
async def test_an_awaited_peer_no_longer_counts_once_it_is_forced_to_leave(pool, prune):
    await pool.call("job", "force_leave", "db", prune=prune)

    assert await deliver(pool) == COMPLETE


async def test_a_peer_that_is_back_under_another_name_is_not_awaited(
    pool, start_job, cut_the_power
):
    settings = KEYED | {"tags": {"id": "7"}}
    await pool.start("db", settings=settings)
    await start_job()
    await cut_the_power()
    await pool.start("renamed", settings=settings)
    await start_job()

    assert await deliver(pool) == ("", dict.fromkeys(["job", "renamed", "seed"], "received"))


@pytest.mark.parametrize("pause", [0, 600])
@pytest.mark.parametrize("end", ["leaves", "is removed", "is pruned"])
async def test_a_peer_that_went_between_two_runs_fails_no_delivery(
    pool, start_job, crash_job, end, pause
):
    await pool.start("db", settings=KEYED)
    await start_job()
    await crash_job()
    if end == "leaves":
        await pool.call("db", "close")
    else:
        await pool.machine("db").kill()
        await until(lambda: pool["seed"].gone_for("db"))
        await pool.call("seed", "force_leave", "db", prune=end == "is pruned")
    await asyncio.sleep(pause)
    await start_job()

    assert await deliver(pool) == COMPLETE


async def test_a_peer_that_has_left_is_not_awaited_if_the_seed_shares_no_failures(
    pool, start_job, crash_job, monkeypatch
):
    monkeypatch.setattr(SharedFailures, "_can_ask", lambda *_: False)  # as with Serf and Consul
    await pool.start("db", settings=KEYED)
    await start_job()
    await crash_job()
    await pool.call("db", "close")
    await asyncio.sleep(600)
    await start_job()

    assert await deliver(pool) == COMPLETE


async def test_a_job_that_has_left_awaits_nobody(pool, start_job):
    await pool.start("db", settings=KEYED)
    await start_job()
    await pool.settle()
    await pool.call("job", "close")
    for name in ("db", "seed"):
        await pool.machine(name).kill()
    await pool.start("seed", settings=KEYED, seeds=[])
    await start_job()

    assert await deliver(pool) == COMPLETE


@pytest.mark.usefixtures("db_stays_off")
async def test_a_job_that_has_closed_without_a_leave_awaits_nobody(pool, start_job, close_job):
    """Its runs are shorter than the wait, so a peer that is gone for good would fail each of them."""
    assert (await deliver(pool))[0] == NOT_BACK
    await close_job()
    await start_job()

    assert pool["job"].internals.awaited() == ["db"]
    assert await deliver(pool) == COMPLETE


@pytest.mark.usefixtures("db_stays_off")
async def test_a_rotation_still_stops_after_a_close_without_a_leave(pool, start_job, close_job):
    await close_job()
    await start_job()

    assert (await rotate(pool, "job")).startswith("db: not seen since")


@pytest.fixture(params=["crash", "close"])
async def job_has_yet_to_rejoin(request, pool, start_job, crash_job, close_job):
    await start_job()
    await pool.settle()
    await (crash_job() if request.param == "crash" else close_job())
    await start_job(seeds=[])
    assert pool["job"].rejoining


@pytest.mark.usefixtures("job_has_yet_to_rejoin")
async def test_a_delivery_waits_for_the_rejoin(pool):
    assert await deliver(pool) == COMPLETE


@pytest.mark.usefixtures("job_has_yet_to_rejoin")
async def test_a_rotation_waits_for_the_rejoin(pool):
    assert await rotate(pool, "job") == ""
    assert list(pool["seed"].gossip_keys()) == [NEW_KEY]


async def test_the_wait_for_the_rejoin_ends(pool, start_job, crash_job):
    await start_job()
    await crash_job()
    await pool.machine("seed").kill()
    await start_job(seeds=[])
    began = pool.loop.time()

    assert (await pool.call("job", "deliver", "deploy")).reason == NOT_BACK
    assert pool.loop.time() - began < REJOIN_WAIT + 0.5
    assert (await deliver(pool))[0] == NOT_BACK


async def test_a_former_worker_is_awaited_only_by_a_rotation(pool, start_job, cut_the_power):
    await start_job()
    await pool.start("worker", settings=KEYED | {"bind": HOST}, workers=Workers(PORTS))
    await cut_the_power()
    await start_job()

    assert await deliver(pool) == COMPLETE
    assert "worker: not seen since this member started" in await rotate(pool, "job")


@pytest.mark.parametrize("option", [{}, {"anonymous": True}])
async def test_a_new_worker_on_the_host_ends_that_wait(pool, start_job, cut_the_power, option):
    worker = {"settings": KEYED | {"bind": HOST}, "workers": Workers(PORTS)}
    await start_job()
    await pool.start("worker", **worker)
    await cut_the_power()
    await start_job(settings=KEYED | {"record_size": 1 << 20})
    await pool.start("successor", **worker)
    await until(lambda: pool["job"].member("successor"))

    assert await rotate(pool, "job") == ""
    await asyncio.sleep(RETURN_TIMEOUT + 1)
    assert await deliver(pool) == ("", dict.fromkeys(("job", "seed", "successor"), "received"))
    replay = Replay(await pool.call("job", "record", **option), {})
    replay.run()
    assert replay.difference is None


async def test_a_worker_awaits_no_sibling_that_has_ended(pool, start_job, cut_the_power):
    worker = {"settings": KEYED | {"bind": HOST}, "workers": Workers(PORTS)}
    await start_job(**worker)
    await pool.start("sibling", **worker)
    await cut_the_power()
    await start_job(**worker)

    assert await deliver(pool) == COMPLETE


async def test_a_close_ends_the_wait_for_news_with_a_result(
    pool, start_job, crash_job, monkeypatch
):
    await pool.start("db", settings=KEYED)
    await start_job()
    await crash_job()
    await pool.call("db", "close")
    monkeypatch.setattr(SharedFailures, "_fetched", lambda *_: None)
    await start_job()

    delivery = pool.call("job", "deliver", "deploy")
    await asyncio.sleep(0.01)
    await pool.call("job", "close")

    assert (await delivery).reason == NOT_BACK


@pytest.mark.usefixtures("db_stays_off")
async def test_a_rotation_stops_for_an_awaited_peer(pool):
    assert (await rotate(pool, "job")).startswith("db: not seen since")
    assert pool["seed"].gossip_keys()[0] == KEY

    await pool.start("db", settings=KEYED)
    await until(lambda: pool["job"].member("db"))
    assert await rotate(pool, "job") == ""
    assert list(pool["db"].gossip_keys()) == [NEW_KEY]


@pytest.mark.usefixtures("db_stays_off")
async def test_a_rotation_that_ignores_failed_members_ignores_an_awaited_peer(pool):
    assert await rotate(pool, "job", ignore_failed=True) == ""
