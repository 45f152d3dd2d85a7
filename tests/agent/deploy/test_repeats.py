"""A failed rollout that is repeated unchanged, or with ``-retry-failed``."""

import asyncio
import json
from unittest.mock import patch

import pytest

from agent.deploy.rollouts.attempts import Attempts
from tests.support.web_servers import ID, OTHER_ID, ROLL, printed

pytestmark = pytest.mark.slow

NAMES = "web-1", "web-2", "web-3", "web-4"
JOB = f"{ROLL} -retain -id={ID} deploy v2"
RETRY = f"{ROLL} -id={ID} -retry-failed deploy v2"
SINGLE = f"event -where=app=web -handled -id={ID}"
AGAIN = "run the failed handlers again"


@pytest.fixture(params=["latest"])
def web(servers, request):
    servers.start(*NAMES, kind=request.param)
    return servers


def runs(web):
    """Return how often each machine has run ``v2``."""
    web.machines.wait(5)
    return [web.ran[name].count("v2") for name in NAMES]


def fail_at(web, *names, command=JOB):
    web.failing |= set(names)
    output = web.gossip(command, status=2)
    web.failing.clear()
    return output


def switch_off(web, name):
    web.machines.kill(name)
    web.machines.until(lambda: web.machines.members("web-1")[name] == "failed")


both_kinds = pytest.mark.parametrize("web", ["latest", "user"], indirect=True)


# Unchanged


@pytest.mark.parametrize("at", ["web-1", "ci"])
def test_the_same_command_fires_nothing_and_its_printed_command_goes_on(web, at):
    fail_at(web, "web-2")
    web.start("ci", tags={})

    for _ in range(2):
        output = web.gossip(JOB, status=2, at=at)
        assert "Nothing was fired, because the failures of this rollout still exceed" in output
    assert runs(web) == [1, 1, 0, 0]

    assert "Incomplete: 3 handled, 1 failed." in web.gossip(printed(output, "resume"), status=2)
    assert runs(web) == [1, 1, 1, 1]


def test_a_member_that_has_since_run_the_version_well_no_longer_counts(web):
    fail_at(web, "web-2")
    web.gossip("event -member=web-2 -handled deploy v2")

    assert "Done: 4 handled." in web.gossip(JOB)
    assert runs(web) == [1, 2, 1, 1]


def test_a_member_that_is_down_counts_until_it_is_back(web):
    switch_off(web, "web-2")
    for _ in range(2):
        web.gossip(JOB, status=2)
    assert runs(web) == [1, 0, 0, 0]

    web.restart("web-2")

    assert "Done: 4 handled." in web.gossip(JOB)
    assert runs(web) == [1, 1, 1, 1]


def test_failures_within_the_limit_do_not_stop_a_repeat(web):
    web.failing |= {"web-1", "web-2"}
    web.gossip(f"{JOB} -max-failures=1", status=2)
    web.failing.clear()
    web.gossip("event -member=web-1 -handled deploy v2")

    web.gossip(f"{JOB} -max-failures=1", status=2)

    assert runs(web) == [2, 1, 1, 1]


# With -retry-failed


@both_kinds
@pytest.mark.parametrize("at", ["web-1", "ci"])
def test_the_printed_retry_repeats_the_failed_member_and_completes_the_rollout(web, at):
    output = fail_at(web, "web-2")
    web.start("ci", tags={})

    output = web.gossip(printed(output, AGAIN), at=at)

    assert "retry 1 of 1  web-2 handled\nbatch 1 of 4" in output
    assert "Retained: new machines will get this event.\nDone: 4 handled." in output
    assert runs(web) == [1, 2, 1, 1]
    web.gossip("receipts deploy")
    web.gossip("receipts -where=app=web -expect=v2 deploy")


def test_it_keeps_the_stored_retain_and_repeats_nobody_afterwards(web):
    fail_at(web, "web-2")

    for command in (RETRY, RETRY, JOB):
        web.gossip(command)
    web.restart("web-2")

    assert (runs(web), web.retained()) == ([1, 2, 1, 1], "v2")


@both_kinds
def test_it_goes_in_batches_and_stops_at_a_member_that_fails_again(web):
    fail_at(web, "web-1", "web-2", "web-3", command=f"{JOB} -max-failures=2")

    output = fail_at(web, "web-2", command=RETRY)

    assert "retry 1 of 3  web-1 handled\nretry 2 of 3  web-2 failed, exit 3\n" in output
    assert runs(web) == [2, 2, 1, 0]
    web.gossip(printed(output, AGAIN))
    assert runs(web) == [2, 3, 2, 1]


def test_it_repeats_a_handler_that_a_crash_has_interrupted(web):
    web.scripts["web-2"] = lambda _name: asyncio.sleep(3600)
    web.gossip(JOB, status=2)
    web.machines.kill("web-2")
    web.scripts.clear()
    web.restart("web-2")
    assert "interrupted" in web.gossip(JOB, status=2)

    web.gossip(RETRY)

    assert runs(web) == [1, 2, 1, 1]


def test_the_printed_retry_allows_for_the_failures_that_it_cannot_repair(web):
    switch_off(web, "web-2")
    output = fail_at(web, "web-3", command=f"{JOB} -max-failures=1")

    assert "Retained" in web.gossip(printed(output, AGAIN), status=2)
    assert runs(web) == [1, 0, 2, 1]


@both_kinds
@pytest.mark.parametrize("first", [JOB.replace("-batch=1", "-batch=3"), f"{SINGLE} deploy v2"])
def test_without_batch_it_repeats_only_the_failed_members(web, first):
    fail_at(web, "web-2", "web-3", command=first)
    before = runs(web)

    for _ in range(2):
        web.gossip(f"event -id={ID} -retry-failed deploy v2")

    assert runs(web) == [1, 2, 2, before[3]]


def test_a_success_is_remembered_after_later_events_of_the_name(servers):
    servers.start(*NAMES, kind="user")
    fail_at(servers, "web-2", command=f"{SINGLE} deploy v2")
    retry = f"{SINGLE} -retry-failed deploy v2"
    for status in (2, 0, 0):
        servers.failing = {"web-2"} if status else set()
        servers.gossip(retry, status=status)
        servers.failing = set()
        servers.gossip("event -handled deploy other")

    assert runs(servers) == [1, 3, 1, 1]


def test_it_reaches_a_member_whose_failed_handler_has_removed_the_service(web):
    for name in NAMES:
        web.machines.run(web.put(name, "service/register", {"Name": "web"}))
    web.scripts["web-2"] = web.deregister
    fail_at(web, "web-2", command=f"event -service=web -handled -id={ID} deploy v2")
    web.scripts.clear()

    web.gossip(f"event -service=web -id={ID} -retry-failed deploy v2")

    assert runs(web) == [1, 2, 1, 1]


def test_it_repeats_the_retained_event_at_a_new_machine(web):
    web.gossip(JOB)
    web.failing.add("web-5")
    web.start("web-5")
    web.failing.clear()

    web.gossip(RETRY)

    assert (web.ran["web-5"], runs(web)) == (["v2", "v2"], [1, 1, 1, 1])


def test_a_member_that_cannot_say_how_it_ended_is_named(web):
    fail_at(web, "web-2", "web-3", command=f"{SINGLE} deploy v2")
    switch_off(web, "web-3")

    output = web.gossip(f"{SINGLE} -retry-failed -format=json deploy v2", status=2)

    members = json.loads(output[output.index("{\n") :])["Members"]
    assert [members[name]["State"] for name in NAMES] == ["handled", "handled", "down", "handled"]


@pytest.mark.parametrize("first", [JOB, f"{SINGLE} deploy v2"])
@pytest.mark.parametrize("flags", ["-batch=1", ""])
def test_it_fires_nothing_after_a_newer_event(web, first, flags):
    fail_at(web, "web-2", command=first)
    web.gossip("event -where=app=web -handled deploy v1")
    before = runs(web)

    output = web.gossip(f"event {flags} -id={ID} -retry-failed deploy v2", status=2)

    assert "A newer event has superseded" in output
    assert runs(web) == before


def test_an_attempt_does_not_undo_a_rollback_that_was_fired_just_before_it(web):
    fail_at(web, "web-2")
    fire = Attempts.fire

    async def roll_back_first(attempts, failed):
        await web.machines.fleet.request(
            "web-3", "PUT", "/v1/event/fire/deploy?receipts=handled", b"v1"
        )
        return await fire(attempts, failed)

    with patch.object(Attempts, "fire", roll_back_first):
        web.gossip(RETRY, status=2)

    web.gossip("receipts -expect=v1 deploy")
    assert web.ran["web-2"] == ["v2", "v1"]


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("event -batch=1 -retry-failed deploy v2", "needs the -id"),
        (f"event -batch=1 -id={OTHER_ID} -retry-failed deploy v2", "nothing to repeat"),
        (f"event -id={OTHER_ID} -retry-failed deploy v2", "nothing to repeat"),
        (f"event -batch=1 -id={ID} -retry-failed deploy v3", "another payload"),
        (f"event -id={ID} -retry-failed deploy v3", "another payload"),
        (f"event -id={ID} -retry-failed -datacenter=dc1 deploy v2", "cannot be combined"),
    ],
)
def test_it_refuses_what_is_no_repeat(web, command, text):
    fail_at(web, "web-2")

    assert text in web.gossip(command, status=1)
    assert (runs(web), web.has_run("v3")) == ([1, 1, 0, 0], set())


def test_a_dry_run_names_the_members_and_repeats_none(web):
    fail_at(web, "web-2")

    assert "run again first: web-2" in web.gossip(f"{RETRY} -dry-run")
    assert runs(web) == [1, 1, 0, 0]


def test_a_failed_member_that_is_away_is_no_success(web):
    fail_at(web, "web-2", command=f"{SINGLE} deploy v2")
    web.machines.stop("web-2")
    web.machines.wait(5)

    assert "web-2" in web.gossip(f"{SINGLE} -retry-failed deploy v2", status=2)

    web.restart("web-2")
    web.gossip(f"{SINGLE} -retry-failed deploy v2")
    assert runs(web) == [1, 2, 1, 1]


def test_a_failed_member_that_answers_only_during_the_command_is_repeated(web):
    fail_at(web, "web-2")
    find = Attempts.find
    asked = []

    async def misses_it_once(self, members):
        asked.append(members)
        return await find(self, [name for name in members if name != "web-2" or len(asked) > 1])

    with patch.object(Attempts, "find", misses_it_once):
        web.gossip(RETRY)

    assert runs(web) == [1, 2, 1, 1]


def test_a_new_agent_refuses_a_single_events_id_for_a_rollout(web):
    web.gossip(f"{SINGLE} deploy v2")
    web.gossip("event -handled deploy v3")
    web.start("ci", tags={})

    assert "a single event has this ID" in web.gossip(
        f"{ROLL} -id={ID} deploy v2", status=1, at="ci"
    )
    assert runs(web) == [1, 1, 1, 1]
