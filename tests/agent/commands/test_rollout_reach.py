"""A deployment with status 0 has reached whom it meant, and nobody else. Each advice is followed."""

import asyncio
import json
import re

import pytest

from agent.config.http_tokens import HttpToken
from agent.deploy.rollouts import records
from gossip.serf.status.awaited import RETURN_TIMEOUT
from tests.agent.released.machines import WEB, new_machines
from tests.support.firing import ID

pytestmark = pytest.mark.slow

DB = WEB | {"tags": {"app": "db"}}
NOT_BACK = "some members have not been seen since this agent started"
RULES = 'event "deploy" { policy = "write" } node "ci" { policy = "read" } node "web-1" { policy = "read" }'
NARROW = HttpToken("narrow", "n" * 32, RULES)
SETTINGS = {"ci": {"http_tokens": (NARROW,)}, "web-1": WEB, "web-2": WEB, "db": DB}


def start(machines, *names):
    for name in names:
        machines.start(name, join=None if name == "ci" else "ci", **SETTINGS[name])


@pytest.fixture
def machines():
    """Like most real pools, it has a member without a handler."""
    with new_machines() as started:
        start(started, *SETTINGS)
        started.wait(5)
        yield started


def ran(machines):
    return {name: payloads for name, payloads in machines.ran.items() if payloads}


# Finished rollouts

SHORT_RESUME = f"event -batch=2 -id={ID} deploy v2"
EVERYWHERE = {"web-1": ["v2"], "web-2": ["v2"], "db": ["v2"]}


def test_a_short_resume_of_a_finished_rollout_is_refused_and_its_filters_confirm_it(machines):
    machines.gossip("ci", f"event -where=app=web -batch=1 -id={ID} deploy v2")

    refusal = machines.gossip("db", SHORT_RESUME, status=1)

    filters = re.search(r"has finished, and was only for (\S+)\. ", refusal)[1]
    again = machines.gossip("db", SHORT_RESUME.replace("event", f"event {filters}"))
    assert "Done: 2 handled." in again
    assert ran(machines) == {"web-1": ["v2"], "web-2": ["v2"]}


def test_the_advised_flag_takes_a_canary_to_all_as_if_it_had_no_filter(machines):
    machines.gossip("ci", f"event -member=web-1 -batch=1 -id={ID} deploy v2")
    flag = re.search(r"add (\S+) to take", machines.gossip("ci", SHORT_RESUME, status=1))[1]

    machines.gossip("ci", SHORT_RESUME.replace("event", f"event {flag} -retain"))

    assert (flag, ran(machines)) == ("-node=.", EVERYWHERE)
    assert "Retained for all members: v2" in machines.gossip("ci", "receipts deploy")
    machines.gossip("ci", SHORT_RESUME)


def test_a_widened_rollout_that_stops_resumes_by_its_printed_command(machines):
    machines.gossip("ci", f"event -member=web-1 -batch=1 -id={ID} deploy v2")
    machines.kill("db")
    widening = f"event -node=. -retain -batch=1 -wait=1m -id={ID} deploy v2"
    resume = re.search(r"To resume: gossip (.*)", machines.gossip("ci", widening, status=2))[1]
    start(machines, "db")

    assert "Retained: " in machines.gossip("ci", resume)
    assert ran(machines) == EVERYWHERE


def test_a_canary_is_widened_with_a_selector(machines):
    machines.gossip("ci", f"event -member=web-1 -batch=1 -id={ID} deploy v2")

    machines.gossip("ci", f"event -where=app=web -batch=1 -id={ID} deploy v2")

    assert ran(machines) == {"web-1": ["v2"], "web-2": ["v2"]}


def test_a_short_resume_of_an_unfinished_rollout_keeps_its_filters(machines):
    machines.kill("web-2")
    machines.gossip("ci", f"event -where=app=web -batch=1 -id={ID} deploy v2", status=2)
    start(machines, "web-2")

    machines.gossip("db", SHORT_RESUME)

    assert ran(machines) == {"web-1": ["v2"], "web-2": ["v2"]}


def test_a_short_resume_is_refused_if_the_filters_were_not_stored(machines, monkeypatch):
    monkeypatch.setattr(records, "MAX_SELECTOR", 1)
    machines.gossip("ci", f"event -where=app=web -batch=1 -id={ID} deploy v2")

    assert "filters are not known" in machines.gossip("ci", SHORT_RESUME, status=1)

    assert "db" not in ran(machines)
    machines.gossip("ci", SHORT_RESUME.replace("event", "event -node=."))
    assert ran(machines) == EVERYWHERE


# Just after a power cut


@pytest.fixture
def after_cut(machines):
    """All machines have lost power, and web-2 is still off."""
    for name in SETTINGS:
        machines.kill(name)
    start(machines, "ci", "web-1", "db")
    return machines


@pytest.mark.parametrize("selector", ["", "-where=app=web", "-node=^web", "-member=web-2"])
def test_an_event_names_a_machine_that_is_off_and_is_confirmed_on_its_return(after_cut, selector):
    output = after_cut.gossip("ci", f"event {selector} -handled deploy v2", status=2)

    assert re.search(r"web-2 +silent", output)
    assert NOT_BACK in output.lower()
    assert "no member" not in output
    start(after_cut, "web-2")
    ident = re.search(r"[0-9a-f-]{36}", output)[0]
    after_cut.gossip("ci", f"event {selector} -handled -wait=1m -id={ident} deploy v2")
    assert after_cut.ran["web-2"] == ["v2"]
    assert all(payloads == ["v2"] for payloads in ran(after_cut).values())


def test_a_rollout_names_a_machine_that_is_off_and_succeeds_on_its_return(after_cut):
    output = after_cut.gossip("ci", SHORT_RESUME, status=1)

    assert f"{NOT_BACK}, and the rollout would miss them: web-2. Repeat" in output
    assert not ran(after_cut)
    start(after_cut, "web-2")
    after_cut.gossip("ci", SHORT_RESUME)
    assert ran(after_cut) == EVERYWHERE


@pytest.mark.parametrize(("flag", "status"), [("-handled", 2), ("-batch=1", 1)])
def test_a_machine_that_is_gone_for_good_is_removed_as_advised(after_cut, flag, status):
    command = f"event {flag} -where=app=web -id={ID} deploy v2"
    assert "remove it with gossip force-leave" in after_cut.gossip("ci", command, status=status)

    after_cut.put("ci", "/v1/agent/force-leave/web-2", None)  # the command needs real headers

    after_cut.gossip("ci", command)
    assert ran(after_cut) == {"web-1": ["v2"]}


def test_the_wait_for_a_machine_ends_when_it_is_listed_as_failed(after_cut):
    began = after_cut.fleet.now

    output = after_cut.gossip("ci", "event -where=app=web -batch=1 -wait=1h deploy v2", status=2)

    assert "1 handled, 1 down" in output
    assert after_cut.fleet.now - began < RETURN_TIMEOUT + 5


@pytest.mark.parametrize(
    "flags",
    ["-handled -where=app=db", "-handled -node=^db", "-batch=1 -where=app=db", "-where=app=web"],
)
def test_a_machine_that_is_off_blocks_only_the_receipts_that_it_owes(after_cut, flags):
    after_cut.gossip("ci", f"event {flags} deploy v2")


@pytest.mark.parametrize("selector", ["", "&where=app=web"])
def test_a_machine_that_the_token_may_not_read_counts_but_is_not_named(after_cut, selector):
    query = f"token={NARROW.secret}{selector}"

    _, event = after_cut.request("ci", "PUT", f"/v1/event/fire/deploy?receipts&{query}", b"v2")
    status, plan = after_cut.request(
        "ci", "GET", f"/v1/internal/rollout/plan/deploy?node=web&{query}"
    )

    receipts = json.loads(event)["Receipts"]
    assert (receipts["Complete"], receipts["Reason"], status) == (False, NOT_BACK, 503)
    assert b"web-2" not in event + plan


SHOP = {"Name": "shop", "Check": {"TTL": "1h", "Status": "passing"}}
BY_SERVICE = f"event -service=shop -batch=1 -id={ID} deploy v2"


@pytest.fixture
def shop(machines):
    """Only the web servers have the service."""
    for name in ("web-1", "web-2"):
        machines.put(name, "/v1/agent/service/register", SHOP)
    machines.wait(2)
    return machines


def cut_power(machines, *, stays_off):
    for name in SETTINGS:
        machines.kill(name)
    start(machines, *(name for name in SETTINGS if name not in stays_off))


@pytest.mark.parametrize("seconds", [0, RETURN_TIMEOUT + 10], ids=["awaited", "listed as failed"])
@pytest.mark.parametrize("off", ["db", "web-2"])
def test_a_rollout_by_service_leaves_its_event_for_a_machine_that_is_off(shop, off, seconds):
    cut_power(shop, stays_off=[off])
    shop.wait(seconds)
    began = shop.fleet.now

    output = shop.gossip("ci", BY_SERVICE)

    assert shop.fleet.now - began < 5
    assert f"Cannot say whether it has the service: {off}" in output
    assert f"Away, and will get the event on return: {off}" in output
    assert ran(shop) == {name: ["v2"] for name in ("web-1", "web-2") if name != off}
    start(shop, off)
    shop.wait(60)
    assert ran(shop) == {"web-1": ["v2"], "web-2": ["v2"]}


@pytest.mark.parametrize(("off", "state"), [("db", "filtered"), ("web-2", "handled")])
def test_a_machine_that_boots_during_a_rollout_by_service_gets_a_turn(machines, off, state):
    for name in ("web-1", "web-2"):
        machines.put(name, "/v1/agent/service/register", {"Name": "shop"})
    machines.wait(2)
    cut_power(machines, stays_off=[off])
    booting = machines.fleet.loop.create_task(start_later(machines.fleet, off))

    output = machines.gossip("ci", BY_SERVICE.replace("event", "event -healthy=20s"))

    booting.result()
    assert f"returned  {off} {state}" in output
    assert ran(machines) == {"web-1": ["v2"], "web-2": ["v2"]}


async def start_later(fleet, name):
    await asyncio.sleep(5)
    await fleet.start(name)


def test_a_rollout_by_service_omits_a_machine_that_its_other_filters_exclude(shop):
    cut_power(shop, stays_off=["db"])

    assert "Away" not in shop.gossip("ci", BY_SERVICE.replace("event", "event -where=app=web"))


def test_a_rollout_by_service_waits_while_all_its_machines_are_booting(shop):
    cut_power(shop, stays_off=["web-1", "web-2"])
    loop = shop.fleet.loop
    booting = [loop.create_task(start_later(shop.fleet, name)) for name in ("web-1", "web-2")]

    output = shop.gossip("ci", BY_SERVICE.replace("event", "event -wait=30s"))

    assert [task.result() for task in booting] == [None, None]
    assert "Away" not in output
    assert ran(shop) == {"web-1": ["v2"], "web-2": ["v2"]}


def test_a_rollout_by_service_fires_nothing_if_all_its_machines_stay_off(shop):
    cut_power(shop, stays_off=["web-1", "web-2"])
    began = shop.fleet.now

    output = shop.gossip("ci", BY_SERVICE.replace("event", "event -wait=10s"), status=1)

    assert "the rollout would miss them: web-1, web-2" in output
    assert 9 <= shop.fleet.now - began < 15
    start(shop, "web-1", "web-2")
    shop.wait(60)
    assert ran(shop) == {}


def test_a_resume_by_service_does_not_excuse_a_machine_that_went_off_after_its_turn(shop):
    shop.put("web-1", "/v1/agent/check/fail/service:shop", None)
    command = BY_SERVICE.replace("event", "event -healthy=2s -wait=10s")
    shop.gossip("ci", command, status=2)
    shop.wait(5)
    cut_power(shop, stays_off=["web-1"])

    output = shop.gossip("ci", command, status=2)

    assert "Away" not in output
    assert ran(shop) == {"web-1": ["v2"]}


def test_a_plan_by_service_is_refused_if_the_token_could_not_address_a_machine_that_is_off(shop):
    cut_power(shop, stays_off=["web-2"])

    status, plan = shop.request(
        "ci", "GET", f"/v1/internal/rollout/plan/deploy?service=shop&node=web&token={NARROW.secret}"
    )

    assert (status, b"web-2" in plan) == (503, False)


# Dead applications

SELECTORS = ["-where=app=web", "-service=shop"]


def deploy_shop(machines, selector):
    for name in ("web-1", "web-2"):
        machines.put(name, "/v1/agent/service/register", SHOP)
    machines.wait(2)
    machines.gossip("ci", f"event {selector} -handled deploy v2")
    machines.wait(2)


def remove_shop(machines, *, is_dead):
    if is_dead:
        machines.put("web-2", "/v1/agent/check/fail/service:shop", None)
    machines.wait(1)
    machines.put("web-2", "/v1/agent/service/deregister/shop", None)
    machines.wait(1)


@pytest.mark.parametrize("deployed", SELECTORS)
@pytest.mark.parametrize("asked", SELECTORS)
def test_a_dead_application_fails_the_expectation_until_it_is_back(machines, deployed, asked):
    deploy_shop(machines, deployed)
    remove_shop(machines, is_dead=True)

    output = machines.gossip("ci", f"receipts {asked} -expect=v2 deploy", status=2)

    assert re.search(r'web-2 .*"service:shop" was removed while critical; register it', output)
    assert "does not count" not in output
    machines.put("web-2", "/v1/agent/service/register", SHOP)
    machines.gossip("ci", f"receipts {asked} -expect=v2 deploy")


@pytest.mark.parametrize("selector", SELECTORS)
def test_a_service_that_was_stopped_first_counts_until_the_next_deployment(machines, selector):
    deploy_shop(machines, selector)
    remove_shop(machines, is_dead=True)
    expect = f"receipts {selector} -expect=v2 deploy"
    assert "deploy to this member again" in machines.gossip("ci", expect, status=2)

    machines.gossip("ci", "event -member=web-2 -handled deploy v2")

    machines.gossip("ci", expect)


@pytest.mark.parametrize("selector", SELECTORS)
def test_retiring_a_healthy_service_does_not_fail_the_expectation(machines, selector):
    deploy_shop(machines, selector)
    remove_shop(machines, is_dead=False)

    machines.gossip("ci", f"receipts {selector} -expect=v2 deploy")


def test_the_death_of_another_service_does_not_select_a_member(machines):
    machines.put("web-1", "/v1/agent/service/register", SHOP | {"Name": "mail"})
    deploy_shop(machines, "-where=app=web")
    remove_shop(machines, is_dead=True)

    assert "web-2" not in machines.gossip("ci", "receipts -service=mail -expect=v2 deploy")
