"""A rollout watches the application, and leaves nothing behind when it stops. In virtual time."""

import asyncio
import json
from contextlib import AsyncExitStack
from typing import NamedTuple
from urllib.parse import urlencode

import pytest

from agent.commands.event import COMMAND, query_of
from agent.commands.rollout import recheck
from agent.commands.rollout.effects import LineKind
from agent.commands.rollout.machine import Phase, RolloutMachine
from agent.commands.support.client import ApiError
from agent.deploy.rollouts.steps import Steps
from agent.flags import parse_flags
from gossip import Cluster, Config, MemberStatus, Workers
from tests.support.agents import eventually, running
from tests.support.firing import ID
from tests.support.handlers import handling

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]

POOL = {"probe_interval": 1.0, "probe_timeout": 0.5, "gossip_interval": 0.2, "suspicion_mult": 3}
SHORT_MEMORY = {"reconnect_timeout": 30.0, "reap_interval": 1.0}
GATE = "-retain -healthy=4s -wait=20s"
ALL = ["w1", "w2", "w3"]


class Result(NamedTuple):
    status: int
    text: str
    document: dict


class Fleet:
    """The agent "ci", and members whose handler calls `on_deploy`. A check fails if it `is_sick`."""

    def __init__(self, stack, folder, pool=None, kind="latest"):
        self.kind = kind
        self.pool = POOL | (pool or {})
        self.stack = stack
        self.folder = folder
        self.agents = {}
        self.stacks = {}
        self.ran = []
        self.sick_at = {}
        self.on_deploy = {}
        self.asked_again = []

    async def start(self, name, **settings):
        stack = self.stacks[name] = await self.stack.enter_async_context(AsyncExitStack())
        one = self.agents[name] = await stack.enter_async_context(
            running(
                name,
                pool=self.pool,
                tags={"app": name[0]},
                data_dir=str(self.folder / name),
                enable_script_checks=True,
                **settings,
            )
        )
        if name != "ci":
            await stack.enter_async_context(handling(one, f"{self.kind}:deploy=true"))
            await one.agent.join(self.agents["ci"].gossip)
        await asyncio.sleep(1)

    async def kill(self, name):
        await self.stacks[name].aclose()

    async def until_failed(self, name):
        cluster = self.agents["ci"].agent.cluster
        await eventually(lambda: cluster.member(name).status is MemberStatus.FAILED, within=60)

    async def register(self, name, service="web", ident="", **more):
        check = {"Args": [name, service], "Interval": "1s", "Status": "passing", **more}
        body = json.dumps({"Name": service, "ID": ident or service, "Check": check}).encode()
        assert (await self.agents[name].put("/v1/agent/service/register", body)).status == 200

    async def deregister(self, name, service="web"):
        await self.agents[name].put(f"/v1/agent/service/deregister/{service}")

    def sicken(self, name, after=0.0, lasting=9999.0):
        start = asyncio.get_running_loop().time() + after
        self.sick_at[name] = start, start + lasting

    async def check(self, command, *_, **__):
        name, service = command[:2]
        start, end = self.sick_at.get(name, (0, 0))
        return 2 if service == "web" and start <= asyncio.get_running_loop().time() < end else 0

    async def handle(self, *_, env, **__):
        name = env["SERF_SELF_NAME"]
        self.ran.append(name)
        if (action := self.on_deploy.get(name)) and (pending := action()):
            await pending
        await asyncio.sleep(0.1)
        return 0

    async def roll_out(self, words, selector="-where=app=w", ident=ID):
        line = f"{selector} -batch=1 -id={ident} {words} deploy v2"
        flags = parse_flags(COMMAND.flags, line.split())
        clock = asyncio.get_running_loop().time
        rollout = RolloutMachine(flags, query_of(flags), "deploy", b"v2", new_id="", now=clock())
        lines = []
        while rollout.phase is not Phase.ENDED:
            if (timeout := rollout.next_timeout()) is not None:
                await asyncio.sleep(timeout - clock())
                rollout.handle_timeout(clock())
            else:
                answers = [await self._send(request) for request in rollout.take_requests()]
                rollout.receive_answers(answers, clock())
            lines += (text for kind, text in rollout.take_lines() if kind is not LineKind.PROGRESS)
        return Result(rollout.status, "\n".join(lines), rollout.document)

    async def _send(self, request):
        step = json.loads(request.body or "{}")
        if step.get("MaxAge") == recheck.RECENT:  # the first look of a round
            self.asked_again.append(step["Members"])
        target = f"{request.path}?{urlencode(request.query, doseq=True)}"
        answer = await self.agents["ci"].ask(request.method, target, body=request.body)
        return answer.json if answer.status == 200 else ApiError(answer.text, status=answer.status)


@pytest.fixture
async def bare(request, tmp_path, monkeypatch):
    """A fleet without checks. A parameter has further settings of its pool."""
    async with AsyncExitStack() as stack:
        fleet = Fleet(stack, tmp_path, getattr(request, "param", None))
        monkeypatch.setattr("agent.watches.script.run_program", fleet.handle)
        monkeypatch.setattr("agent.check_runners.script.run_program", fleet.check)
        for name in ("ci", *ALL):
            await fleet.start(name)
        yield fleet


@pytest.fixture
async def fleet(bare):
    for name in ALL:
        await bare.register(name)
    return bare


async def test_a_healthy_fleet_gets_no_warning(fleet):
    status, text, document = await fleet.roll_out(GATE)

    assert (status, text.splitlines()[-1], document["Warnings"]) == (0, "Done: 3 handled.", [])
    assert "Warning" not in text


async def test_members_without_a_check_pass_with_a_warning_beside_done(bare):
    await bare.register("w2")
    await bare.agents["w3"].put("/v1/agent/maintenance?enable=true")

    status, text, document = await bare.roll_out(GATE)

    warning = "without a check, -healthy cannot see the application: w1, w3"
    assert (status, text.splitlines()[-1]) == (0, f"Done: 3 handled. Warning: {warning}.")
    assert document["Warnings"] == [warning]
    assert text.index("application: w1") < text.index("batch 2 of 3")


async def last_runs(fleet):
    return (await fleet.agents["ci"].get("/v1/event/receipts/deploy")).json


async def test_a_good_rollout_is_in_progress_whenever_it_is_incomplete(fleet):
    await fleet.agents["ci"].put("/v1/event/fire/deploy?where=app=w&retain&receipts=handled", b"v1")
    fleet.on_deploy["w2"] = lambda: asyncio.sleep(70)  # beyond the minute after the start
    rollout = asyncio.create_task(fleet.roll_out("-retain -healthy=4s -wait=2m"))
    states = set()
    while not rollout.done():
        answer = await last_runs(fleet)
        wrong = [one for one in answer["Members"].values() if not one["Right"]]
        assert answer["Complete"] or answer["InProgress"], answer
        assert all(one.get("InProgress") for one in wrong), answer
        states |= {one["State"] for one in wrong}
        await asyncio.sleep(1.9)

    answer = await last_runs(fleet)
    assert (rollout.result().status, states) == (0, {"handled", "running", "unhealthy"})
    assert (answer["Complete"], "InProgress" in str(answer)) == (True, False)


async def test_a_rollout_whose_command_was_killed_does_not_stay_in_progress(fleet):
    rollout = asyncio.create_task(fleet.roll_out("-healthy=10s -wait=1h"))
    await eventually(lambda: fleet.ran)
    rollout.cancel()
    await asyncio.sleep(5)
    waiting = (await last_runs(fleet))["Members"]["w1"]
    await asyncio.sleep(70)
    answer = await last_runs(fleet)

    assert (waiting["State"], waiting["Right"], waiting["InProgress"]) == ("unhealthy", False, True)
    assert (answer["Complete"], "InProgress" in str(answer)) == (False, False)


async def test_a_check_that_is_removed_for_being_critical_is_no_recovery(fleet):
    await fleet.register("w1", DeregisterCriticalServiceAfter="1m")
    await fleet.register("w1", "other")
    fleet.on_deploy["w1"] = lambda: fleet.sicken("w1")

    status, text, _ = await fleet.roll_out("-retain -healthy=4s -wait=3m")

    assert (status, fleet.ran) == (2, ["w1"])
    assert 'w1 unhealthy: check "service:web" was removed while critical' in text


async def test_a_check_that_is_removed_while_it_passes_gives_a_warning(fleet):
    await fleet.register("w1", "other")
    fleet.on_deploy["w1"] = lambda: fleet.deregister("w1")

    status, text, _ = await fleet.roll_out(GATE)

    assert status == 0
    assert 'Done: 3 handled. Warning: check "service:web" was removed' in text


@pytest.mark.parametrize("has_sibling", [False, True])
async def test_a_critical_check_may_go_if_its_service_has_a_good_one(fleet, has_sibling):
    fleet.sicken("w1")
    await asyncio.sleep(2)
    if has_sibling:
        await fleet.register("w1", ident="web-2", Args=["w1", "well"])

    async def restart():
        await fleet.deregister("w1")
        if not has_sibling:
            await fleet.register("w1", ident="web-2", Args=["w1", "well"])

    fleet.on_deploy["w1"] = restart

    status, _, document = await fleet.roll_out(GATE)

    assert (status, len(document["Warnings"])) == (0, has_sibling)


@pytest.mark.parametrize(
    ("was_dead", "has_other", "expected"), [(True, True, 0), (True, False, 2), (False, True, 2)]
)
async def test_a_dead_service_may_be_cleaned_up_beside_one_that_passes(
    bare, was_dead, has_other, expected
):
    async def clean_up():
        bare.sicken("w1")
        await asyncio.sleep(2)
        await bare.deregister("w1")

    await bare.register("w1", Status="critical" if was_dead else "passing")
    if was_dead:
        bare.sicken("w1")
    if has_other:
        await bare.register("w1", "other")
    await asyncio.sleep(2)
    bare.on_deploy["w1"] = clean_up

    status, text, _ = await bare.roll_out(f"{GATE} -member=w1")

    assert status == expected, text
    assert 'check "service:web" was removed' in text


@pytest.mark.parametrize(("flag", "expected"), [("-service=other", 0), ("", 2)])
async def test_a_reaped_check_is_excused_only_by_naming_another_service(bare, flag, expected):
    bare.sicken("w1")
    await bare.register("w1", DeregisterCriticalServiceAfter="1m")
    await bare.register("w1", "other")
    await asyncio.sleep(2)

    status, text, _ = await bare.roll_out(f"-healthy=4s -wait=2m -member=w1 {flag}")

    assert status == expected, text
    assert 'check "service:web" was removed' in text


@pytest.mark.parametrize(("late", "reached"), [(7, ["w1", "w2"]), (11, ALL)])
async def test_an_earlier_batch_that_turns_critical_stops_the_rollout(fleet, late, reached):
    fleet.on_deploy["w1"] = lambda: fleet.sicken("w1", after=late)

    status, text, document = await fleet.roll_out(GATE)

    assert (status, fleet.ran, document["Retained"]) == (2, reached, False)
    assert 'earlier batches  w1 unhealthy: check "service:web" is critical' in text


async def test_the_rollout_goes_on_after_a_recovery_within_the_wait(fleet):
    fleet.on_deploy["w1"] = lambda: fleet.sicken("w1", after=7, lasting=20)
    began = {}
    fleet.on_deploy["w3"] = lambda: began.update(w3=asyncio.get_running_loop().time())

    status, text, document = await fleet.roll_out(GATE)

    assert (status, document["Retained"]) == (0, True), text
    assert began["w3"] >= fleet.sick_at["w1"][1] + 4


async def test_a_late_failure_counts_towards_the_allowed_ones(fleet):
    fleet.on_deploy["w1"] = lambda: fleet.sicken("w1", after=7)

    status, _, document = await fleet.roll_out(f"{GATE} -max-failures=1")

    assert (status, fleet.ran, document["Retained"]) == (2, ALL, False)


async def test_maintenance_of_an_earlier_batch_does_not_count(fleet):
    fleet.on_deploy["w2"] = lambda: fleet.agents["w1"].put("/v1/agent/maintenance?enable=true")
    fleet.on_deploy["w3"] = lambda: fleet.agents["w1"].put("/v1/agent/maintenance?enable=false")

    status, text, _ = await fleet.roll_out(GATE)

    assert (status, "w1 unhealthy" in text) == (0, False), text


async def test_maintenance_of_one_service_hides_no_failure_of_another(fleet):
    async def maintain_and_sicken():
        await fleet.agents["w1"].put("/v1/agent/service/maintenance/other?enable=true")
        fleet.sicken("w1")

    await fleet.register("w1", "other")
    fleet.on_deploy["w2"] = maintain_and_sicken

    status, text, _ = await fleet.roll_out(GATE)

    assert (status, fleet.ran) == (2, ["w1", "w2"])
    assert 'earlier batches  w1 unhealthy: check "service:web" is critical' in text


async def test_earlier_members_are_asked_in_turns_and_all_at_the_end(fleet, monkeypatch):
    monkeypatch.setattr(recheck, "MAX_MEMBERS", 1)
    await fleet.start("w4")

    await fleet.roll_out(GATE)

    *before_batches, last = fleet.asked_again
    assert before_batches == [["w1"], ["w1"], ["w2"]]
    assert sorted(last) == [*ALL, "w4"]


async def test_nobody_is_asked_again_without_the_gate(fleet):
    assert (await fleet.roll_out("")).status == 0
    assert not fleet.asked_again


@pytest.mark.parametrize("is_detected", [False, True])
async def test_a_stopped_rollout_leaves_no_event_for_a_dead_member(bare, is_detected):
    await bare.kill("w2")
    if is_detected:
        await bare.until_failed("w2")

    status, text, _ = await bare.roll_out("-retain")
    await bare.start("w2")
    await asyncio.sleep(60)

    assert (status, bare.ran) == (2, ["w1"])
    assert "Down, and not addressed: w2" in text
    assert "Stopped: 1 handled, 1 down, 1 not started." in text


async def forget(fleet, name):
    """Have the agent of the command reap a failed member, as after a short ``reconnect_timeout``."""
    cluster = fleet.agents["ci"].agent.cluster
    await eventually(lambda: cluster.member(name) is None, within=120)


@pytest.mark.parametrize("bare", [SHORT_MEMORY], indirect=True)
@pytest.mark.parametrize(("dead", "flags"), [("w3", ""), ("w2", "-max-failures=1")])
async def test_a_dead_member_that_is_forgotten_before_its_turn_stays_down(bare, dead, flags):
    await bare.kill(dead)
    await bare.until_failed(dead)
    bare.on_deploy["w1"] = lambda: forget(bare, dead)
    clock = asyncio.get_running_loop().time
    began = clock()

    status, text, document = await bare.roll_out(f"-retain -wait=5m {flags}")

    assert (status, document["Members"][dead], document["Retained"]) == (2, {"State": "down"}, True)
    assert ("left" in text, "longer -wait" in text) == (False, False), text
    assert clock() - began < 120


@pytest.mark.parametrize("bare", [SHORT_MEMORY], indirect=True)
async def test_a_member_that_fails_in_its_turn_and_is_forgotten_ends_as_in_0_8_0(bare):
    rollout = asyncio.create_task(bare.roll_out("-retain -healthy=10s -wait=100s"))
    await eventually(lambda: bare.ran)
    await bare.kill("w1")

    status, text, document = await rollout

    assert bare.agents["ci"].agent.cluster.member("w1") is None
    assert (status, document["Retained"]) == (2, False)
    assert "Stopped: 1 left, 2 not started." in text


async def test_the_printed_command_goes_past_all_dead_members(bare):
    for name in ("w1", "w2"):
        await bare.kill(name)
        await bare.until_failed(name)
    resume = (await bare.roll_out("-retain")).document["Resume"]
    assert (
        resume == f"gossip event -where=app=w -batch=1 -retain -max-failures=2 -id={ID} deploy v2"
    )

    status, text, document = await bare.roll_out("-retain", "-max-failures=2")
    await bare.start("w1")
    await asyncio.sleep(60)

    assert (status, document["Retained"], bare.ran) == (2, True, ["w3", "w1"])
    assert "Down, and will get the event on return: w1, w2" in text


async def test_a_dead_member_that_returns_in_time_has_a_turn(bare):
    await bare.kill("w1")
    await bare.until_failed("w1")
    rollout = asyncio.create_task(bare.roll_out(f"{GATE} -max-failures=1"))
    await eventually(lambda: bare.ran)
    await bare.start("w1")

    status, text, _ = await rollout

    assert (status, bare.ran) == (0, ["w2", "w3", "w1"])
    assert "returned  w1 handled" in text


@pytest.mark.parametrize("prune", ["", "?prune"])
async def test_a_retired_member_blocks_no_resume(bare, prune):
    async def scale_in():
        await bare.agents["w1"].agent.leave()
        await bare.kill("w1")

    bare.on_deploy["w2"] = scale_in
    members = "-member=w1 -member=w2 -member=w3"
    assert "1 left, 1 not started" in (await bare.roll_out(f"-retain {members}")).text
    await bare.agents["ci"].put(f"/v1/agent/force-leave/w1{prune}")

    status, text, document = await bare.roll_out(f"-retain {members}")

    assert (status, document["Retained"]) == (0, True), text
    assert text.splitlines()[-1] == "Done: 2 handled."


async def test_a_member_that_its_event_has_told_to_leave_blocks_the_resume(bare):
    async def leave():
        await bare.agents["w2"].agent.leave()

    for name in ("w1", "w2"):
        await bare.kill(name)
        await bare.start(name, expect_back=600.0)
    bare.on_deploy["w2"] = leave
    await bare.roll_out("")
    await bare.agents["w1"].agent.leave()

    status, text, _ = await bare.roll_out("")

    assert (status, bare.ran) == (2, ["w1", "w2"])
    assert "Stopped: 1 left, 1 not started." in text  # w1 was retired after its turn


async def test_a_service_that_is_stopped_in_maintenance_only_warns(fleet):
    async def maintain():
        await fleet.agents["w1"].put("/v1/agent/service/maintenance/web?enable=true")
        fleet.sicken("w1")

    fleet.on_deploy["w2"] = maintain

    status, text, _ = await fleet.roll_out(GATE)

    assert status == 0
    assert "Done: 3 handled. Warning: a check is critical during maintenance" in text


async def test_a_check_that_the_handler_uses_to_drain_is_no_failure(fleet):
    async def drain():
        check = json.dumps({"Name": "deploying", "TTL": "1h"}).encode()
        await fleet.agents["w1"].put("/v1/agent/check/register", check)
        await fleet.agents["w1"].put("/v1/agent/check/deregister/deploying")

    fleet.on_deploy["w1"] = drain

    assert (await fleet.roll_out(GATE)).status == 0


@pytest.mark.parametrize("check", [{"Interval": "10m"}, {"FailuresBeforeCritical": 100}])
async def test_an_earlier_batch_runs_its_checks_again(fleet, check):
    await fleet.register("w1", **check)
    fleet.on_deploy["w2"] = lambda: fleet.sicken("w1")

    status, text, _ = await fleet.roll_out(GATE)

    assert (status, fleet.ran) == (2, ["w1", "w2"])
    assert 'earlier batches  w1 unhealthy: check "service:web" is' in text


async def test_a_check_that_an_earlier_job_has_lost_still_gives_a_warning(fleet):
    await fleet.register("w1", "other")
    await fleet.deregister("w1")
    await asyncio.sleep(60)

    _, text, _ = await fleet.roll_out(GATE)

    assert 'Done: 3 handled. Warning: check "service:web" was removed' in text


async def test_an_expectation_counts_a_member_that_is_not_back_from_a_power_cut(bare):
    await bare.roll_out("")
    await asyncio.sleep(5)
    await asyncio.gather(*map(bare.kill, ("ci", *ALL)))
    for name in ("ci", "w1", "w2"):
        await bare.start(name)

    answer = (await bare.agents["ci"].get("/v1/event/receipts/deploy?where=app=w&expect=v2")).json

    wrong = [name for name, last in answer["Members"].items() if not last["Right"]]
    assert (answer["Complete"], wrong) == (False, ["w3"])


# Jobs that run during a rollout without a selector


async def start_job(fleet, name, handler=None):
    config = Config.lan(name, bind="127.0.0.1")
    job = Cluster(config, seeds=[fleet.agents["ci"].gossip], workers=Workers(range(17950, 17954)))
    if handler:
        job.on_event("deploy", handler)
    await fleet.stack.enter_async_context(job)
    await asyncio.sleep(1)
    return job


async def test_a_job_that_ends_before_its_step_is_not_expected_back(bare):
    job = await start_job(bare, "x-job")
    bare.on_deploy["w1"] = job.close

    status, text, _ = await bare.roll_out("-retain", selector="")

    assert (status, text.splitlines()[-1]) == (0, "Done: 3 handled, 1 received.")
    assert "return" not in text


async def test_a_job_that_leaves_as_its_step_begins_is_not_waited_for(bare, monkeypatch):
    job = await start_job(bare, "job")
    send = Steps.send

    async def send_after_the_leave(steps, members, *rest):
        if "job" in members:
            bare.stack.push_async_callback(asyncio.wait, [asyncio.create_task(job.close())])
            await asyncio.sleep(0.1)
        return await send(steps, members, *rest)

    monkeypatch.setattr(Steps, "send", send_after_the_leave)

    status, _, document = await bare.roll_out("-retain", selector="")

    assert (status, document["Retained"], bare.ran) == (0, True, ALL)


@pytest.mark.parametrize("has_handler", [False, True])
async def test_a_resume_waits_only_for_a_worker_that_may_have_left_in_its_handler(
    bare, has_handler
):
    async def hang(_event):
        await asyncio.sleep(600)

    job = await start_job(bare, "job", hang if has_handler else None)
    bare.on_deploy["w1"] = lambda: asyncio.sleep(5)
    first = asyncio.create_task(bare.roll_out("-retain", selector=""))
    await asyncio.sleep(3)
    first.cancel()
    await job.close()

    status, _, _ = await bare.roll_out("-retain", selector="")

    assert (status, bare.ran) == ((2, []) if has_handler else (0, ALL))
