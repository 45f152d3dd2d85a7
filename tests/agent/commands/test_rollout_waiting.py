"""What a rollout says about the checks that hold it up. In virtual time."""

import asyncio
import json

import pytest

from agent.commands.rollout.holdups import LINE_INTERVAL, PROMPT_LINES, START_DELAY, Holdups
from agent.commands.rollout.report import ROLLBACK_ADVICE
from agent.commands.rollout.turn import Turn
from agent.deploy.verdict import ObservedState
from gossip.events import MemberStatus
from gossip.wire.report import RolloutOptions
from tests.agent.commands.test_rollout_health import GATE, bare, fleet  # noqa: F401 - fixtures

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]

CRITICAL = 'Waiting for w1: check "service:web" is critical'
WELL = ObservedState(MemberStatus.ALIVE, {"State": "handled"}, healthy_for=9999)


def waits(text):
    return [line for line in text.splitlines() if line.startswith("Waiting for")]


def said(*observations):
    """Return the lines, with their times, for a member that is observed once a second."""
    lines = []
    turn = Turn(RolloutOptions(1, wait=600, healthy=3), was_absent=False)
    holdups = Holdups(lambda text: lines.append((now, text)))
    for now, observed in enumerate(observations):
        turn.see(observed, now)
        holdups.see({"w1": turn}, {"w1": observed}, now)
    return lines


async def test_a_flapping_check_is_named_once_and_good_members_never(fleet):  # noqa: F811
    async def flap():
        for _ in range(4):
            fleet.sicken("w1", lasting=2)
            await asyncio.sleep(4)

    async with asyncio.TaskGroup() as tasks:
        fleet.on_deploy["w1"] = lambda: tasks.create_task(flap()) and None
        status, text, _ = await fleet.roll_out("-healthy=4s -wait=1m")

    assert (status, waits(text)) == (0, [CRITICAL])


async def test_the_check_of_an_earlier_batch_is_named_too(fleet):  # noqa: F811
    fleet.on_deploy["w1"] = lambda: fleet.sicken("w1", after=7)

    _, text, _ = await fleet.roll_out(GATE)

    assert waits(text) == [CRITICAL]
    assert "resume with a longer -wait" in text


async def test_no_longer_wait_is_advised_for_a_removed_check(fleet):  # noqa: F811
    async def lose_service():
        await asyncio.sleep(3)
        await fleet.deregister("w1")

    async with asyncio.TaskGroup() as tasks:

        def deploy():
            fleet.sicken("w1", after=1)
            tasks.create_task(lose_service())

        fleet.on_deploy["w1"] = deploy
        status, text, document = await fleet.roll_out(GATE)

    assert (status, "was removed while critical" in json.dumps(document)) == (2, True)
    assert ROLLBACK_ADVICE in text.splitlines()
    assert "longer -wait" not in text


async def test_an_application_that_only_starts_is_not_named(fleet):  # noqa: F811
    fleet.on_deploy["w1"] = lambda: fleet.sicken("w1", lasting=3)

    status, text, _ = await fleet.roll_out("-healthy=10s -wait=1m")

    assert (status, waits(text)) == (0, [])


def test_a_critical_check_is_named_a_few_seconds_after_the_handler():
    sick = WELL._replace(unhealthy='check "db" is critical', healthy_for=0)

    lines = said(sick._replace(receipt={"State": "running"}), *[sick] * 9)

    assert lines == [(1 + START_DELAY, 'Waiting for w1: check "db" is critical')]


def test_a_check_that_was_critical_between_two_looks_is_named():
    recovered = WELL._replace(healthy_for=0.2, recovered='check "db"')

    assert said(*[WELL._replace(healthy_for=1)] * 6, recovered, recovered) == [
        (6, 'Waiting for w1: check "db" was critical, so the time of -healthy began again')
    ]


def test_a_missing_result_is_named_only_when_it_is_late():
    assert said(*[WELL._replace(unchecked='check "db"')] * 20) == [
        (8, 'Waiting for w1: check "db" has no good result from the end of the 3s')
    ]


def test_a_large_batch_gives_few_lines_but_a_lasting_cause_is_still_named():
    lines = []
    holdups = Holdups(lines.append)
    causes = {f"w{number}": f'check "{number}" is critical' for number in range(1000)}

    holdups.name(causes, 0)
    holdups.name(causes, LINE_INTERVAL - 1)
    holdups.name({"w999": causes["w999"]}, LINE_INTERVAL)

    assert lines[PROMPT_LINES:] == ['Waiting for w999: check "999" is critical']
