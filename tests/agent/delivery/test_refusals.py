"""Used IDs and partial selectors, through the real command: what is refused, and the way on."""

import re

import pytest

from agent.delivery.witnesses import PATIENCE
from gossip.wire.keyring import encode_key
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

ID = "7c9e6679-7425-40de-944b-e07fc1f90ae7"
EVENT = f"event -id={ID}"
NEW_ID = "use a new ID"


@pytest.fixture
def machines():
    with new_machines() as made:
        yield made


def start(machines, name, handler="user", **tags):
    join = None if name == "web-1" else "web-1"
    machines.start(name, join=join, tags=tags, event_handlers=(f"{handler}:deploy=true",))


@pytest.fixture
def pool(machines):
    for name, app in (("web-1", "web"), ("web-2", "web"), ("db", "db")):
        start(machines, name, app=app)
    return machines


def add_newcomer(machines):
    machines.wait(5)
    machines.start("new", join="web-1")


def has_run(machines, payload):
    machines.wait(5)
    return {name for name, payloads in machines.ran.items() if payload in payloads}


# Used IDs


@pytest.mark.parametrize("at", ["new", "db"])
@pytest.mark.parametrize("flags", ["-handled", ""])
def test_another_payload_is_refused_and_a_new_id_fires_it(pool, at, flags):
    pool.gossip("web-1", f"{EVENT} {flags} deploy v1")
    add_newcomer(pool)

    assert NEW_ID in pool.gossip(at, f"{EVENT} {flags} deploy v2", status=1)
    assert pool.request(at, "PUT", f"/v1/event/fire/deploy?id={ID}", b"v2")[0] == 409
    assert not has_run(pool, "v2")

    pool.gossip(at, f"event -id=8{ID[1:]} {flags} deploy v2")
    assert has_run(pool, "v2") == {"web-1", "web-2", "db"}


@pytest.mark.parametrize("at", ["new", "db"])
@pytest.mark.parametrize(
    ("first", "other"),
    [
        ("-node=^web", ""),
        ("-node=web-1 -node=web-2", "-node=db -node=web-1"),
        ("-where=app=web", "-where=app=db"),
        ("-where=app=web", ""),
        ("", "-where=app=web"),
        ("-member=web-1", "-member=db"),
        ("-member=web-1 -member=db", "-member=web-1"),
        ("-service=a", "-service=b"),
    ],
)
def test_another_selector_is_refused(pool, at, first, other):
    pool.gossip("web-1", f"{EVENT} {first} deploy v1")
    add_newcomer(pool)

    assert NEW_ID in pool.gossip(at, f"{EVENT} {other} deploy v1", status=1)


def test_other_names_beside_the_same_tags_are_refused(pool):
    pool.gossip("db", f"{EVENT} -where=app=web -member=web-1 deploy v1")

    assert NEW_ID in pool.gossip("db", f"{EVENT} -where=app=web -member=web-2 deploy v1", status=1)


def test_a_newcomer_refuses_another_payload_although_no_handler_has_run(pool):
    pool.gossip("web-1", f"{EVENT} other v1")
    add_newcomer(pool)

    assert NEW_ID in pool.gossip("new", f"{EVENT} other v2", status=1)


def test_a_newcomer_that_cannot_compare_the_selectors_goes_by_the_runs(pool):
    event = f"{EVENT} -handled -where=app=web -node=^web"
    pool.gossip("web-1", f"{event} deploy v1")
    add_newcomer(pool)

    assert NEW_ID in pool.gossip("new", f"{event} deploy v2", status=1)


@pytest.mark.parametrize(
    ("first", "retry"),
    [
        ("-node=web|db", "-node=web|db"),
        ("-node=web-1 -node=web-2", "-node=web-2 -node=web-1"),
        ("-member=web-1 -member=db", "-member=db -member=web-1"),
        ("-where=app=web", "-where=app=web"),
        ("-where=app=web -node=^web", "-node=^web -where=app=web"),
        ("-retain -where=app=web", "-retain -where=app=web"),
    ],
)
def test_a_retry_succeeds_at_any_agent_and_runs_nothing_again(pool, first, retry):
    pool.gossip("web-1", f"{EVENT} -handled {first} deploy v1")
    ran = {name: ["v1"] for name in has_run(pool, "v1")}
    add_newcomer(pool)

    for at in ("web-1", "db", "new"):
        pool.gossip(at, f"{EVENT} -handled {retry} deploy v1")

    assert pool.ran == ran


@pytest.mark.parametrize("flags", ["-where=app=web", "-where=app=web -node=^web"])
def test_a_retry_is_not_refused_because_the_selected_members_have_changed(pool, flags):
    pool.gossip("db", f"{EVENT} -handled {flags} deploy v1")
    pool.wait(5)
    start(pool, "web-3", app="web")
    pool.wait(5)

    output = pool.gossip("db", f"{EVENT} -handled {flags} deploy v1", status=2)

    assert "web-3 does not get the event" in output
    assert NEW_ID not in output


def test_a_retry_has_the_fields_that_the_last_release_reads(pool):
    pool.gossip("db", f"{EVENT} deploy v1")

    assert '"Differs": []' in pool.gossip("db", f"{EVENT} -format=json deploy v1")


def seconds_for(machines, at, command):
    began = machines.fleet.now
    machines.gossip(at, command)
    return machines.fleet.now - began


def test_a_silent_member_delays_only_a_newcomer_and_only_an_id_that_may_be_used(pool):
    pool.gossip("web-1", "event deploy v1")
    add_newcomer(pool)
    pool.pause("db")

    assert seconds_for(pool, "new", "event deploy v2") < PATIENCE
    assert seconds_for(pool, "web-1", f"{EVENT} deploy v3") < PATIENCE
    assert PATIENCE <= seconds_for(pool, "new", f"{EVENT} other") < 2 * PATIENCE


def test_an_agent_that_has_run_for_longer_than_the_retention_waits_only_once(pool):
    pool.gossip("web-1", "event deploy v1")
    pool.wait(5)
    pool.start("new", join="web-1", event_retention=10.0)
    pool.wait(11)
    pool.pause("db")

    assert seconds_for(pool, "new", f"{EVENT} deploy v2") < 2 * PATIENCE
    assert seconds_for(pool, "new", f"{EVENT} other") < PATIENCE


def test_an_ordinary_retry_with_retain_does_not_wait_for_a_silent_member(pool):
    pool.gossip("web-1", f"{EVENT} -retain deploy v1")
    pool.wait(5)
    pool.pause("db")

    assert seconds_for(pool, "web-1", f"{EVENT} -retain deploy v1") < PATIENCE


@pytest.mark.parametrize("at", ["web-1", "new"])
@pytest.mark.parametrize("first", ["", "-retain"])
@pytest.mark.parametrize("flags", ["-handled", ""])
def test_a_rollback_with_the_old_id_is_refused_and_a_new_id_works(machines, at, first, flags):
    start(machines, "web-1", "latest")
    machines.start("db", join="web-1")
    machines.gossip("web-1", f"{EVENT} -handled {first} deploy v1")
    machines.gossip("web-1", "event -handled deploy v2")
    add_newcomer(machines)

    assert NEW_ID in machines.gossip(at, f"{EVENT} -retain {flags} deploy v1", status=1)

    machines.gossip(at, f"event -id=8{ID[1:]} -retain -handled deploy v1")
    assert machines.ran["web-1"] == ["v1", "v2", "v1"]


def test_a_later_canary_does_not_keep_the_tried_version_from_being_retained(pool):
    pool.gossip("web-1", f"{EVENT} -handled deploy v1")
    pool.gossip("web-1", "event -handled -member=db deploy v2")

    assert NEW_ID in pool.gossip("web-1", f"{EVENT} -retain -handled deploy v1", status=1)
    assert "Retained" in pool.gossip("web-1", f"{EVENT} -retain deploy v1")


def test_the_same_request_is_a_retry_although_a_named_member_has_joined_since(pool):
    command = f"{EVENT} -handled -wait=3s -member=db -member=new deploy v1"
    pool.gossip("web-1", command, status=2)
    add_newcomer(pool)

    output = pool.gossip("web-1", command, status=2)

    assert NEW_ID not in output
    assert re.search(r"new\b.*missed|missed.*\bnew", output), output
    assert pool.ran["db"] == ["v1"]


# Partial selectors


@pytest.fixture
def alike(machines):
    start(machines, "web-1", env="prod", apps="web")
    start(machines, "web-10", env="preprod", apps="webdb")
    start(machines, "db", env="test", apps="db,web")
    return machines


@pytest.mark.parametrize(
    ("others", "flag", "exactly", "loosely"),
    [
        ("", "-node=web-1", {"web-1"}, {"web-1", "web-10"}),
        ("-node=db", "-node=web-1", {"db", "web-1"}, {"db", "web-1", "web-10"}),
        ("-batch=1", "-tag=env=prod", {"web-1"}, {"web-1", "web-10"}),
        ("", "-tag=apps=web", {"db", "web-1"}, {"db", "web-1", "web-10"}),
    ],
)
def test_both_ways_on_from_an_ambiguous_word_work(alike, others, flag, exactly, loosely):
    output = alike.gossip("db", f"event {others} {flag} deploy v1", status=1)
    exact, loose = re.search(r"use (.*)\. To select those too, use (.*)\.$", output).groups()

    alike.gossip("db", f"event {others} {exact} deploy v2")
    alike.gossip("db", f"event {others} {loose} deploy v3")

    assert [has_run(alike, one) for one in ("v1", "v2", "v3")] == [set(), exactly, loosely]


@pytest.mark.parametrize("datacenter", ["west", "*"])
@pytest.mark.parametrize("flag", ["-node=web-1", "-tag=env=prod"])
def test_an_ambiguous_word_fires_nothing_in_another_datacenter(machines, datacenter, flag):
    server = SERVER | {"encrypt": encode_key(bytes(32))}
    west = {"datacenter": "west", "event_handlers": ("user:deploy=true",)}
    machines.start("east", **server, datacenter="east")
    machines.start("web-1", **server, **west, tags={"env": "prod"})
    machines.start(
        "web-10", join="web-1", **west, encrypt=server["encrypt"], tags={"env": "preprod"}
    )
    machines.gossip("east", f"join -wan {machines.ip('web-1')}")
    machines.until(lambda: "west" in machines.get("east", "/v1/catalog/datacenters"))
    event = f"event -datacenter={datacenter}"

    output = machines.gossip(
        "east", f"{event} {flag} deploy v1", status=2 if datacenter == "*" else 1
    )
    exact, loose = re.search(r"use (\S+)\. To select those too, use (\S+)\.", output).groups()
    machines.gossip("east", f"{event} {exact} deploy v2")
    machines.gossip("east", f"{event} {loose} deploy v3")

    ran = [has_run(machines, one) for one in ("v1", "v2", "v3")]
    assert ran == [set(), {"web-1"}, {"web-1", "web-10"}]


def test_a_member_that_has_left_counts_because_it_would_run_the_event_on_its_return(alike):
    alike.stop("web-10")

    assert "web-10" in alike.gossip("db", "event -node=web-1 deploy v1", status=1)


def test_a_word_that_is_nobodys_whole_name_selects_by_its_part(alike):
    alike.gossip("db", "event -node=web deploy v1")

    assert has_run(alike, "v1") == {"web-1", "web-10"}


def test_an_item_of_a_list_is_a_whole_value(machines):
    start(machines, "web-1", apps="web")
    start(machines, "db", apps="db,web")

    assert "pattern" not in machines.gossip("db", "event -handled -tag=apps=web deploy v1")
    assert has_run(machines, "v1") == {"web-1", "db"}


def test_a_word_that_has_become_ambiguous_can_still_be_read_and_forgotten(machines):
    start(machines, "web-1", "latest", env="prod")
    machines.put("web-1", "/v1/event/fire/deploy?retain&member-tag=env=prod", "v1")
    start(machines, "web-10", "latest", env="preprod")
    machines.wait(5)

    assert "also selects" in machines.gossip("web-1", "receipts -tag=env=prod deploy")
    machines.gossip("web-1", "event -forget -tag=env=prod deploy")
