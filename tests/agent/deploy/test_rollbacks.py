"""An old job that runs again, and a return to a version that was retained before."""

import json

import pytest

from tests.support.web_servers import ID, OTHER_ID, ROLL

pytestmark = pytest.mark.slow

OLD, NEW = f"event -handled -id={ID}", f"event -handled -id={OTHER_ID}"
BOTH = {"web-1", "web-2"}


@pytest.fixture
def web(servers):
    servers.start("web-1", "web-2")
    return servers


@pytest.mark.parametrize("at", ["web-2", "ci"])
@pytest.mark.parametrize("has_failed", [False, True])
def test_an_old_id_confirms_nothing_while_a_newer_version_runs(web, at, has_failed):
    web.gossip(f"{OLD} deploy v1")
    web.failing |= BOTH if has_failed else set()
    web.gossip(f"{NEW} deploy v2", status=2 if has_failed else 0)
    web.failing.clear()
    web.start("ci", event_handlers=())

    assert "use a new ID" in web.gossip(f"{OLD} deploy v1", status=1, at=at)
    assert web.fire(f"id={ID}&receipts=handled", at=at)[0] == 409

    web.gossip("event -handled deploy v1", at=at)
    assert web.ran == {name: ["v1", "v2", "v1"] for name in BOTH}


def test_a_newer_version_at_other_members_does_not_refuse_a_retry(web):
    web.gossip(f"{OLD} -member=web-1 deploy v1")
    web.gossip(f"{NEW} -member=web-2 deploy v2")

    web.gossip(f"{OLD} -member=web-1 deploy v1")


def test_a_late_retry_works_where_events_do_not_replace_each_other(servers):
    servers.start("web-1", "web-2", kind="user")
    servers.gossip(f"{OLD} deploy page-1")
    servers.gossip(f"{NEW} deploy page-2")

    servers.gossip(f"{OLD} deploy page-1", at="web-2")

    assert servers.ran == {name: ["page-1", "page-2"] for name in BOTH}


def test_a_late_retry_works_after_the_same_payload_and_without_receipts(web):
    web.gossip(f"{OLD} deploy v1")
    web.gossip("event -handled deploy v1")
    web.gossip(f"{OLD} deploy v1")
    web.gossip("event -handled deploy v2")

    web.gossip(f"event -id={ID} deploy v1")


@pytest.fixture
def broken(web):
    """The retained version is ``bad``, and ``good`` was retained before."""
    web.gossip(f"event -where=app=web -retain -handled -id={ID} deploy good")
    web.gossip(f"{ROLL} -retain deploy bad")
    return web


@pytest.mark.parametrize("flags", ["-batch=1", "-handled", ""])
def test_a_rollback_is_retained_and_the_command_says_so(broken, flags):
    output = broken.gossip(f"event -where=app=web {flags} deploy good", at="web-2")

    assert "returns to a version that was retained before" in output
    assert "not retained" not in output.lower()
    broken.start("new")
    assert broken.ran["new"] == ["good"]


@pytest.mark.parametrize("flags", ["-batch=1", "-handled", ""])
def test_retain_false_declines(broken, flags):
    output = broken.gossip(f"event -where=app=web -retain=false {flags} deploy good")

    assert 'will get the retained "bad"' in output
    assert (broken.has_run("good"), broken.retained()) == (BOTH, "bad")


def test_a_resume_keeps_the_choice_of_the_first_command(broken):
    broken.failing.add("web-1")
    broken.gossip(f"{ROLL} -retain=false -id={OTHER_ID} deploy good", status=2)
    broken.failing.clear()

    broken.gossip(f"{ROLL} -id={OTHER_ID} -retry-failed deploy good")

    assert broken.retained() == "bad"


@pytest.mark.parametrize(
    "command",
    [
        f"{ROLL} deploy untried",
        "event -where=app=web -handled deploy untried",
        "event -member=web-1 -handled deploy good",
        "event -member=web-1 -batch=1 deploy good",
        f"event -where=app=web -id={ID} deploy good",
    ],
    ids=["untried in batches", "untried", "canary", "canary in batches", "late retry"],
)
def test_other_events_stay_unretained(broken, command):
    broken.gossip(command)

    assert broken.retained() == "bad"


def test_only_a_request_with_one_of_our_parameters_is_retained_unasked(web):
    for payload in ("on", "off"):
        web.fire("retain", payload)

    assert "Retained" not in web.fire("", "on")[1]
    assert "Retained" not in web.fire("receipts&retain=false", "on")[1]
    assert web.retained() == "off"
    assert json.loads(web.fire("receipts", "on")[1])["Retained"] is True
    assert web.retained() == "on"


def test_an_empty_payload_is_never_taken_for_a_rollback(web):
    for payload in ("", "v1"):
        web.fire("retain", payload)

    web.gossip("event -handled deploy ''")

    assert web.retained() == "v1"
