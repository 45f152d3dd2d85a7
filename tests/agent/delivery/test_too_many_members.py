"""Short words and empty values that would select more members than were meant."""

import re

import pytest

from agent.http.api.ambiguity import PATIENCE
from tests.support.web_servers import ID, ROLL

pytestmark = pytest.mark.slow

OURS = ["receipts", "receipts=handled", "retain", f"id={ID}", "large"]
BOTH = {"web-1", "web-10"}


@pytest.fixture
def web(servers):
    servers.start("web-1", "web-10", kind="user")
    return servers


def offer(web, name, service, **more):
    web.machines.run(web.put(name, "service/register", {"Name": service, **more}))


# Services


@pytest.mark.parametrize("flags", ["", "-handled", "-batch=1"])
@pytest.mark.parametrize(
    ("first", "second", "word"),
    [
        ({"Name": "web"}, {"Name": "webdb"}, "-service=web"),
        ({"Name": "shop", "ID": "web"}, {"Name": "db", "ID": "webdb"}, "-service=web"),
        ({"Name": "api", "Tags": ["prod"]}, {"Name": "api", "Tags": ["preprod"]}, "-tag=prod"),
    ],
    ids=["name", "ID", "tag"],
)
def test_a_word_that_selects_by_a_part_is_refused_and_both_ways_on_work(
    web, flags, first, second, word
):
    offer(web, "web-1", first["Name"], **first)
    offer(web, "web-10", second["Name"], **second)
    event = f"event {flags} {'-service=api' if 'Tags' in first else ''}"

    output = web.gossip(f"{event} {word} deploy v1", status=1)
    exact, loose = re.search(r"use (\S+)\. To select those too, use (\S+)\.", output).groups()
    web.gossip(f"{event} {exact} deploy v2")
    web.gossip(f"{event} {loose} deploy v3")

    assert 'also selects "web-10"' in output
    assert [web.has_run(one) for one in ("v1", "v2", "v3")] == [set(), {"web-1"}, BOTH]


@pytest.mark.parametrize(
    ("first", "second", "flags", "members"),
    [
        (["api-eu"], ["api-us"], "-service=api", BOTH),
        (["web", "webdb"], ["web"], "-service=web", BOTH),
        (["web"], ["webdb"], "-service=web -service=webdb", BOTH),
        (["web"], ["webdb"], "-service=web -member=web-1", {"web-1"}),
    ],
)
def test_a_word_that_cannot_be_misread_fires(web, first, second, flags, members):
    for name, services in (("web-1", first), ("web-10", second)):
        for service in services:
            offer(web, name, service, ID=f"{service}-8080")

    web.gossip(f"event -handled {flags} deploy v1")

    assert web.has_run("v1") == members


def test_a_silent_member_refuses_nothing_and_delays_only_one_request(web):
    offer(web, "web-1", "web")
    offer(web, "web-10", "webdb")
    web.machines.pause("web-10")

    seconds = []
    for word in ("web", "web", "^web$"):
        began = web.machines.fleet.now
        web.gossip(f"event -service={word} deploy v1")
        seconds.append(web.machines.fleet.now - began)
    web.machines.resume("web-10")

    first, second, unchecked = seconds
    assert first < unchecked + PATIENCE + 0.6
    assert second < unchecked + 0.1


def test_a_retry_is_not_refused_because_the_word_has_become_ambiguous(web):
    offer(web, "web-1", "web")
    web.gossip(f"event -handled -id={ID} -service=web deploy v1")
    offer(web, "web-10", "webdb")

    assert "Nothing was fired: an event" in web.gossip(f"event -id={ID} -service=web deploy v1")


# Over HTTP


@pytest.mark.parametrize("ours", OURS)
def test_our_parameters_refuse_an_ambiguous_name_and_both_ways_on_work(web, ours):
    status, text = web.fire(f"node=web-1&{ours}")

    assert (status, web.has_run("v1")) == (400, set())
    exact, loose = re.search(r"these are \?(\S+) and \?(\S+)", text).groups()
    web.fire(f"{exact}&receipts", "v2")
    web.fire(f"{loose}&{ours}", "v3")
    assert [web.has_run("v2"), web.has_run("v3")] == [{"web-1"}, BOTH]


@pytest.mark.parametrize("ours", OURS)
def test_our_parameters_refuse_an_empty_filter(web, ours):
    for empty in ("node=", "service=", "node=&service="):
        status, text = web.fire(f"{empty}&{ours}")
        assert (status, f"leave ?{empty.partition('&')[0]} out" in text) == (400, True)

    assert web.fire(ours, "v2")[0] == 200
    assert [web.has_run("v1"), web.has_run("v2")] == [set(), BOTH]


@pytest.mark.parametrize(
    "query",
    [
        "node=",
        "service=",
        "service=web",
        "node=web-1",
        "node=web-1&receipts=false&retain=false",
        "node=&service=&tag=&receipts",
        "node=&service=&tag=&retain",
        "where=app=web&node=",
        "where=app=web&node=&receipts",
    ],
)
def test_a_request_that_consul_or_its_clients_make_keeps_its_meaning(web, query):
    offer(web, "web-1", "web")
    offer(web, "web-10", "webdb")

    assert web.fire(query)[0] == 200
    assert web.has_run("v1") == BOTH


# The payload


@pytest.mark.parametrize("payload", ["''", ""], ids=["quoted", "unquoted"])
@pytest.mark.parametrize("event", [ROLL, "event -where=app=web"])
def test_an_empty_payload_replaces_a_retained_one_only_on_purpose(web, event, payload):
    web.gossip(f"{event} -retain deploy v1")

    output = web.gossip(f"{event} -retain deploy {payload}", status=1)

    assert (web.has_run(""), web.retained()) == (set(), "v1")
    flag = re.search(r"give (\S+) in its place", output)[1]
    web.gossip(f"{event} -retain {flag} deploy")
    assert web.has_run("") == BOTH


def test_other_events_may_be_empty(web):
    web.gossip(f"{ROLL} -retain deploy v1")

    web.gossip(f"{ROLL} deploy ''")
    web.gossip("event -member=web-1 -retain deploy")
    web.gossip("event -member=web-1 -retain deploy")
    assert web.fire("retain&where=app=web", "")[0] == 200


def test_a_client_may_decline_the_question(web):
    offer(web, "web-1", "web")
    offer(web, "web-10", "webdb")

    assert web.fire("service=web&receipts&unambiguous=false")[0] == 200
    assert web.has_run("v1") == {"web-1", "web-10"}


def test_a_resume_is_refused_if_the_word_has_become_ambiguous(web):
    offer(web, "web-1", "web")
    web.failing.add("web-1")
    job = f"event -batch=1 -id={ID}"
    web.gossip(f"{job} -service=web deploy v2", status=2)
    web.failing.clear()
    offer(web, "web-10", "webdb")

    output = web.gossip(f"{job} -service=web -retry-failed deploy v2", status=1)

    assert "use -service='^web$'" in output
    web.gossip(f"{job} -service=^web$ -retry-failed deploy v2")
    assert web.has_run("v2") == {"web-1"}
