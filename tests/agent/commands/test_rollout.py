"""Rollouts and ``gossip receipts`` on real agents, through reboots, rollbacks and lost commands."""

import asyncio
import contextlib
import json
import re
from uuid import uuid4

import pytest

from gossip.wire.address import join_host_port
from simulations.cluster.cluster import all_see
from simulations.local.wait import eventually
from tests.support.rollouts import UUID, WITHIN, Pool, result

pytestmark = pytest.mark.slow

WEB = ("web-1", "web-2", "web-3")
ROLL = f"gossip event -where=app=web -batch=1 -wait={WITHIN}s"


@pytest.fixture
async def pool(tmp_path, ports):
    """Three web servers, and the agent "ops" without a handler, which is their seed."""
    async with contextlib.AsyncExitStack() as stack:
        pool = Pool(tmp_path, ports, stack, at="ops")
        await pool.add("ops", app="ops", handles="other")
        pool.seed = f"-retry-join={join_host_port(*pool.agents['ops'].gossip)}"
        await asyncio.gather(*(pool.add(name, flags=[pool.seed]) for name in WEB))
        await pool.join()
        yield pool


def ran(pool):
    return [" ".join(pool.ran()[name]) for name in WEB]


async def busy(pool, name, command, at="ops"):
    """Start a command, and return it while its event's handler runs at one member."""
    before = pool.ran()[name]
    (pool.folder / f"{name}.slow").touch()
    process = await pool.start(command, at)
    await eventually(lambda: pool.ran()[name] != before, within=WITHIN)
    return process


async def shut_down(pool, name):
    """Stop an agent cleanly. A running handler ends only after the pool has seen it leave."""
    stopping = asyncio.create_task(pool.agents[name].process.stop(WITHIN))

    async def has_left():
        members = (await pool.agents["ops"].call("GET", "/v1/agent/members")).json()
        return any((one["Name"], one["Status"]) == (name, 3) for one in members)

    await eventually(has_left, within=WITHIN)
    (pool.folder / f"{name}.slow").unlink(missing_ok=True)
    await stopping


async def boot(pool, name):
    await pool.agents[name].restart(WITHIN)
    await pool.join()


async def receipts(pool, flags="", at="ops"):
    status, output = await pool.run(f"gossip receipts {flags} deploy", at)
    output = re.sub(r"(yesterday )?\d\d:\d\d", "", UUID.sub("ID", output))
    return status, [" ".join(line.split()) for line in output.splitlines()]


async def test_a_member_that_goes_down_in_its_turn_holds_the_rollout_until_it_returns(pool):
    command = f"{ROLL} -id={uuid4()} deploy v2"
    lost = await busy(pool, "web-2", command)
    await shut_down(pool, "web-2")
    lost.kill()
    await result(lost)

    # A colleague's new agent has never listed web-2, and has none of the events.
    await pool.add("new", app="ops", handles="other", flags=[pool.seed])
    await all_see([pool.agents["new"]], set(pool.agents) - {"web-2"}, within=WITHIN)
    status, output = await pool.run(command.replace(f"{WITHIN}s", "1s"), "new")
    assert (status, "Stopped: 1 handled, 1 left, 1 not started." in output) == (2, True), output
    assert "longer -wait" in output
    assert await receipts(pool, "-where=app=web", "new") == (2, [
        "v2 handled web-1",
        "- left web-2 it left after its step in the rollout",
        '- none web-3 not reached by the rollout of "v2"',
        'The rollout of "v2" did not finish. Its ID is ID',
        "It ended with 1 left, 1 not started.",
        "Its options: -where=app=web -batch=1 -wait=1s",
    ])  # fmt: skip
    assert ran(pool) == ["v2", "v2", ""]

    resumed = await pool.start(command, "new")
    await boot(pool, "web-2")
    status, output = await result(resumed)
    assert (status, ran(pool)) == (0, ["v2"] * 3), output
    assert await receipts(pool) == (0, ["v2 handled web-1, web-2, web-3", "- no handler new, ops"])
    assert 'deploy "v2": finished' in (await pool.run("gossip history"))[1]
    status, output = await pool.run(command.replace("-batch=1", ""))
    assert (status, "A rollout has this ID" in output) == (1, True), output


async def test_a_member_that_stops_after_its_batch_holds_up_the_next(pool):
    rollout = await busy(pool, "web-2", f"{ROLL} deploy v2".replace(f"{WITHIN}s", "15s"))
    await shut_down(pool, "web-1")
    (pool.folder / "web-2.slow").unlink()

    status, output = await result(rollout)

    assert (status, ran(pool)) == (2, ["v2", "v2", ""]), output
    assert "web-1 left: its handler succeeded, but it has not come back" in output


async def test_a_lone_member_that_its_event_stopped_makes_the_receipts_incomplete(pool):
    assert (await pool.run(f"{ROLL} deploy v1"))[0] == 0
    await result(await busy(pool, "web-3", "gossip event -member=web-3 deploy v2"))
    await shut_down(pool, "web-3")

    assert (await receipts(pool))[0] == 2


async def test_asking_again_does_not_excuse_a_member_that_left_during_its_run(pool):
    command = f"gossip event -where=app=web -id={uuid4()}"
    await result(await busy(pool, "web-2", f"{command} deploy v2"))
    await shut_down(pool, "web-2")
    await pool.agents["ops"].restart(WITHIN)
    await all_see([pool.agents["ops"]], set(pool.agents) - {"web-2"}, within=WITHIN)

    status, output = await pool.run(f"{command} -handled -wait=1s deploy v2")

    assert (status, "web-2  left" in output) == (2, True), output
    status, lines = await receipts(pool)
    assert (status, "- left web-2 it left after the last event was fired" in lines) == (2, True)


async def test_a_rollback_wins_also_when_the_rollout_is_resumed_after_its_events_are_gone(pool):
    command = f"{ROLL} -id={uuid4()} deploy bad"
    rollout = await busy(pool, "web-1", command)
    rollback = await pool.start(f"gossip event -handled -wait={WITHIN}s deploy good", "web-3")
    status, output = await result(rollout)
    assert (status, 'superseded this rollout: "good", ID' in output) == (2, True), output
    (pool.folder / "web-1.slow").unlink()
    assert (await result(rollback))[0] == 0

    await asyncio.gather(*(agent.process.stop(WITHIN) for agent in pool.agents.values()))
    logs = list(pool.folder.glob("**/events/log"))
    assert len(logs) == 4
    for log in logs:
        log.unlink()
    await asyncio.gather(*(agent.restart(WITHIN) for agent in pool.agents.values()))
    await pool.join()
    status, output = await pool.run(command, "web-2")

    assert (status, 'superseded this rollout: "good", ID' in output) == (2, True), output
    assert ran(pool) == ["bad good", "good", "good"]
    assert await receipts(pool, "-where=app=web") == (0, ["good handled web-1, web-2, web-3"])


async def test_a_rebooting_member_is_spared_a_bad_version_and_gets_a_good_one(pool):
    await shut_down(pool, "web-1")
    (pool.folder / "web-3.broken").touch()
    status, output = await pool.run(f"{ROLL} deploy bad")
    assert (status, "Away, and not addressed: web-1" in output) == (2, True), output
    assert "bad failed web-3 exit 3: no space left on device" in (await receipts(pool))[1]

    status, output = await pool.run(f"{ROLL} -member=web-1 deploy untried")
    assert (status, "not addressed: web-1" in output) == (2, True), output

    (pool.folder / "web-3.broken").unlink()
    await pool.agents["ops"].restart(WITHIN)  # it is alone at first, and no longer lists web-1
    status, output = await pool.run(f"{ROLL} deploy good")
    assert (status, "will get the event on return: web-1" in output) == (0, True), output
    await boot(pool, "web-1")

    await eventually(lambda: ran(pool) == ["good", "bad good", "bad good"], within=WITHIN)
    assert len((await pool.agents["web-1"].feed())[0]) == 1


async def test_a_machine_that_returns_with_another_tag_runs_nothing_of_its_former_one(pool):
    await asyncio.gather(shut_down(pool, "web-1"), shut_down(pool, "web-2"))
    assert (await pool.run("gossip event -tag=app=web -handled deploy v5"))[0] == 0
    assert (await pool.run(f"{ROLL} deploy v6"))[0] == 0
    await pool.add("web-1", app="db", flags=[pool.seed])
    await boot(pool, "web-2")

    # A sender's events arrive in order, so this one comes after the two.
    status, output = await pool.run(
        f"gossip event -member=web-1 -handled -wait={WITHIN}s deploy db"
    )

    assert (status, pool.ran()["web-1"]) == (0, ["db"]), output
    assert len((await pool.agents["web-1"].feed())[0]) == 1
    await eventually(lambda: pool.ran()["web-2"][-1:] == ["v6"], within=WITHIN)


async def test_batches_follow_services_handlers_and_checks(pool):
    for name in ("web-2", "web-3"):
        service = json.dumps({"Name": "shop", "Check": {"TTL": "1h"}}).encode()
        await pool.agents[name].call("PUT", "/v1/agent/service/register", service)
    _, plan = await pool.run("gossip event -service=shop -batch=50% -dry-run -format=json deploy")
    assert json.loads(plan)["Batches"] == [["web-2"], ["web-3"]]

    status, output = await pool.run(f"gossip event -tag=app=. -batch=1 -wait={WITHIN}s deploy v1")
    assert (status, "Stopped: 1 no handler, 3 not started." in output) == (2, True), output
    assert "give it a handler that does nothing" in output
    longest = "x" * 375  # it fitted before a rollout's events had their additional key
    status, output = await pool.run(f"gossip event -batch=4 -wait={WITHIN}s deploy {longest}")
    assert (status, "No handler, so nothing ran: ops" in output) == (0, True), output

    command = f"gossip event -service=shop -batch=1 -id={uuid4()} -healthy=1s"
    status, output = await pool.run(f"{command} -wait=8s deploy v2")
    assert (status, 'web-2 unhealthy: check "service:shop" is critical' in output) == (2, True)
    assert "roll back" in output
    for name in ("web-2", "web-3"):
        await pool.agents[name].call("PUT", "/v1/agent/check/pass/service:shop")
    status, output = await pool.run(f"{command} -wait={WITHIN}s deploy v2")
    assert (status, ran(pool)) == (0, [longest, f"{longest} v2", f"{longest} v2"]), output
    assert "web-3 may have passed -healthy on an old result, because the TTL" in output


async def test_a_passing_ttl_check_is_no_reason_to_roll_back(pool):
    web = pool.agents["web-1"]
    for name, ttl in (("job", "5m"), ("beat", "2m")):
        check = json.dumps({"Name": name, "TTL": ttl, "Status": "passing"}).encode()
        await web.call("PUT", "/v1/agent/check/register", check)

    status, output = await pool.run(
        "gossip event -member=web-1 -batch=1 -healthy=1s -wait=8s deploy v1"
    )

    assert status == 2, output
    assert 'web-1 unhealthy: check "job" is passing, but has had no update' in output
    assert "allow its TTL of 5m0s" in output
    assert "Resume with a -wait of 5m1s plus" in output
    assert "roll back" not in output


async def test_a_rolling_reboot_includes_the_agent_that_the_command_uses(pool):
    rollout = await busy(pool, "web-1", f"{ROLL} -healthy=500ms deploy v2", at="web-1")
    await shut_down(pool, "web-1")
    assert ran(pool) == ["v2", "", ""]
    await boot(pool, "web-1")

    status, output = await result(rollout)

    assert (status, ran(pool)) == (0, ["v2"] * 3), output


async def test_a_new_machine_gets_a_rollout_only_once_it_has_succeeded(pool):
    assert (await pool.run(f"{ROLL} -retain deploy v1"))[0] == 0
    (pool.folder / "web-1.broken").touch()
    status, output = await pool.run(f"{ROLL} -retain deploy bad")
    assert (status, "Not retained" in output) == (2, True)
    (pool.folder / "web-1.broken").unlink()

    rolling = await busy(pool, "web-3", f"{ROLL} -retain deploy v2")
    await pool.add("new", flags=[pool.seed])
    await eventually(lambda: pool.ran()["new"] == ["v1"], within=WITHIN)
    (pool.folder / "web-3.slow").unlink()

    status, output = await result(rolling)
    assert (status, "joined  new handled" in output) == (0, True), output
    assert pool.ran()["new"] == ["v1", "v2"]
    assert ran(pool) == ["v1 bad v2", "v1 v2", "v1 v2"]


async def test_a_colleague_finds_the_options_and_resumes_with_the_id_alone(pool):
    ident = uuid4()
    await pool.run("gossip maint -enable", "web-2")
    (pool.folder / "web-3.broken").touch()
    status, output = await pool.run(f"{ROLL} -retain -healthy=200ms -id={ident} deploy v2")
    assert output.splitlines()[1].endswith("the handler from running: web-2")
    assert (status, "2 handled, 1 failed.\nTo resume: " in output) == (2, True), output
    options = f"-where=app=web -batch=1 -wait={WITHIN}s -healthy=200ms -retain"
    assert f"ended with 1 failed ({options})" in (await pool.run("gossip history"))[1]
    _, output = await pool.run(f"gossip event -batch=1 -node=. -dry-run -id={ident} deploy v2")
    assert "was for -where=app=web, and is now for all members." in output

    (pool.folder / "web-3.broken").unlink()
    await pool.run(f"gossip event -member=web-3 -handled -wait={WITHIN}s deploy v2")
    status, output = await pool.run(f"gossip event -batch=1 -id={ident} deploy v2", "web-1")

    assert (status, f"Resuming with {options}" in output) == (0, True), output
    status, lines = await receipts(pool, at="web-1")
    assert (status, lines[-2]) == (0, "Retained for -where=app=web: v2")
    assert lines[-1].startswith("Warning: a check is critical at web-2.")  # its maintenance


async def test_a_retired_member_is_not_promised_the_event_and_an_overdue_one_counts(pool):
    for name in ("late", "retired"):
        await pool.add(name, flags=[pool.seed, "-expect-back=1s"])
    await pool.join()
    await shut_down(pool, "late")
    await pool.run("gossip leave", "retired")

    async def is_missing():
        return "- missing late it was expected back, and is overdue" in (await receipts(pool))[1]

    await eventually(is_missing, within=WITHIN)
    status, output = await pool.run(f"{ROLL} -retain deploy v1")
    assert (status, "Incomplete: 3 handled, 1 missing." in output) == (2, True), output
    assert ("Retained: " in output, "retired" in output) == (True, False), output

    await pool.run("gossip force-leave late")
    status, output = await pool.run(f"{ROLL} -retain deploy v2")
    assert (status, "on return" in output) == (0, False), output
