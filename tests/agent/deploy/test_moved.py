"""``gossip receipts`` judges a moved member's last run, also if the pool has forgotten its event.

A machine that misses a rotation of the key, and then gets the new key, counts as moved.
"""

import pytest

from agent.deploy.last_runs import DRIFTED_BY_MOVE
from tests.agent.deployments.machines import FailOnce
from tests.agent.deployments.people import Retag, Rotate, SetHandler
from tests.support.long_stories import long_story

pytestmark = pytest.mark.slow

OTHERS = "^m[01]$"


def encrypted_pool(**machine):
    return long_story(settings={"encrypt": "a2tra2tra2tra2tra2traw=="}, **machine)


def move_last_member(pool):
    """Let the events expire, and have m2 miss a rotation."""
    pool.days(4)
    if "m2" in pool.fleet.running:
        pool.stop("m2")
    pool.take(Rotate())
    pool.start("m2")
    pool.wait(20)


def objections(pool, selector=""):
    answer = pool.run(pool.stage.commands.receipts("m0", selector))
    wrong = {name: one for name, one in answer["Members"].items() if not one["Right"]}
    assert answer["Complete"] is not bool(wrong)
    return {name: (one["State"], one.get("Problem", "")) for name, one in wrong.items()}


def test_it_must_agree_with_the_others_under_the_selector_of_its_run():
    with encrypted_pool() as pool:
        pool.deploy("v1", to="web")
        pool.deploy("v2", to=OTHERS)
        move_last_member(pool)

        for selector in ("web", ""):
            assert objections(pool, selector) == {"m2": ("handled", DRIFTED_BY_MOVE)}
        assert objections(pool, OTHERS) == {}

        pool.deploy("v2", to="m2")
        assert objections(pool, "web") == {}


def test_a_plain_handler_does_not_pass_for_that_of_a_new_machine():
    with encrypted_pool(handler="user") as pool:
        pool.deploy("v1")
        pool.stop("m2")
        pool.deploy("v2")
        move_last_member(pool)

        assert objections(pool) == {"m2": ("handled", 'it should have "v2"')}


def test_its_failure_still_counts():
    with encrypted_pool() as pool:
        pool.deploy("v1", to=OTHERS)
        pool.take(FailOnce("m2"))
        pool.deploy("v1", to="m2")
        move_last_member(pool)

        assert objections(pool) == {"m2": ("failed", "")}


@pytest.mark.parametrize(
    ("to", "version", "app"),
    [("web", "v1", "web"), ("m2", "v2", "web"), ("web", "v2", "spare")],
    ids=["the same payload", "a selector of its own", "retagged"],
)
def test_the_move_alone_is_no_fault(to, version, app):
    with encrypted_pool() as pool:
        pool.deploy("v1", to=to)
        pool.deploy(version, to=OTHERS)
        pool.take(Retag("m2", app))
        move_last_member(pool)

        assert objections(pool) == {}


@pytest.mark.parametrize("is_sender_here", [True, False])
def test_without_a_handler_its_run_counts_only_if_a_member_sent_the_event(is_sender_here):
    with encrypted_pool() as pool:
        pool.add("m3")
        pool.deploy("v1", at="m3")
        pool.take(SetHandler("m2", "none"))
        pool.deploy("v2")
        if not is_sender_here:
            pool.stop("m3")
            pool.force_leave("m3", prune=True)
        move_last_member(pool)

        assert list(objections(pool)) == (["m2"] if is_sender_here else [])


def test_a_new_machine_under_that_selector_differs_too():
    with encrypted_pool(app="api") as pool:
        pool.take(Retag("m2", "web"))
        pool.wait(6)
        pool.deploy("v1", to="api")
        pool.deploy("v1", to="web")
        move_last_member(pool)
        pool.add("m3", app="web")

        assert objections(pool) == {"m2": ("handled", DRIFTED_BY_MOVE)}
