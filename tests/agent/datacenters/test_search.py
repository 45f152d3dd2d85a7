"""The search across datacenters: a sample of seeds, and the faults that it must find."""

from dataclasses import replace

import pytest

from tests.agent.datacenters.__main__ import main
from tests.agent.datacenters.sites import MASTER
from tests.agent.datacenters.stage import new_stage, play
from tests.agent.datacenters.story import Story

pytestmark = pytest.mark.slow

CUT = ("cut", "e", "w")
HEAL = ("heal",)
JOB = ("fire", "e1", "job")
DEPLOY = ("fire", "e1", "deploy")
HOTFIX = ("hotfix", "w1", "retain=false")
REBUILT = [CUT, ("down", "e0", "wipe"), ("start", "e0"), ("wait", 20)]
BOTH_REBOOT = [("down", "w0", "stop"), ("down", "e0", "stop"), ("start", "e0"), ("wait", 5)]

NOT_RETURNING = ("agent.pools.wan.WanPool.returning_datacenters", lambda _: set())
NO_DOUBT = ("agent.pools.wan.WanPool.may_miss_datacenters", False)
FAULTS = {
    "the kernel resends": (
        "W8",
        Story([CUT, JOB]),
        ("agent.forward.post.drop_unsent_at_close", lambda _: None),
    ),
    "an awaited site is omitted": ("W1", Story([*BOTH_REBOOT, JOB], one_seed=True), NOT_RETURNING),
    "an expected site is omitted": (
        "W1",
        Story([("down", "w0", "stop"), ("wait", 20), JOB, ("fire", "e0", "job")], leaves=True),
        NOT_RETURNING,
    ),
    "a rebuilt server does not warn": ("W1", Story([*REBUILT, JOB]), NO_DOUBT),
    "a rebuilt server rotates": ("W11", Story([*REBUILT, ("rotate", "e")]), NO_DOUBT),
    "a late retry splits in silence": (
        "W10",
        Story([CUT, DEPLOY, ("hotfix", "e1", "retain"), HEAL, ("retry", "e1")]),
        ("agent.http.api.fire_retained._compare_retained", lambda *_: None),
    ),
    "a debt undoes a hotfix": (
        "W12",
        Story([CUT, DEPLOY, HOTFIX, HEAL]),
        ("agent.datacenters.payments.rival_in", lambda *_: ""),
    ),
    "a retry after a hang-up undoes a hotfix": (
        "W12",
        Story([CUT, ("soon", 1, "hang_up"), DEPLOY, ("wait", 15), HOTFIX, HEAL, ("retry", "e1")]),
        ("agent.http.api.fire_retained.age_of", lambda *_: None),
    ),
    "a debt is never paid": (
        "W13",
        Story([CUT, DEPLOY]),
        ("agent.datacenters.payments.Payments._ours", lambda _: []),
    ),
    "a late event has the agent's token": (
        "W14",
        Story([("owe_with_token", "e", "w", "sender dies")], has_acls=True),
        ("agent.delivery.debts.Debts.token_for", lambda *_: MASTER),
    ),
    "the wait needs receipts": (
        "W9",
        Story([(*JOB, "wait=15s"), CUT, (*JOB, "wait=15s")]),
        ("agent.http.api.fire_options._wait_on_the_way", lambda _: 0.0),
    ),
}


@pytest.mark.search(seed=[1, 2, 11, 12])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(1, 17))
def test_no_rule_is_broken(seed):
    assert main([f"-seed={seed}"]) == 0


@pytest.mark.search(seed=[2, 136])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", [*range(1, 16), 136])
def test_no_rule_is_broken_by_late_events(seed):
    assert main([f"-seed={seed}", "-with=late"]) == 0


@pytest.mark.search(seed=[1])
@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(1, 5))
def test_no_rule_is_broken_by_tokens(seed):
    assert main([f"-seed={seed}", "-with=tokens"]) == 0


@pytest.mark.parametrize("fault", FAULTS)
def test_the_story_of_a_fault_is_right(fault):
    assert play(FAULTS[fault][1]).judge.violations == []


@pytest.mark.parametrize("fault", FAULTS)
def test_a_planted_fault_breaks_its_rule(fault, monkeypatch):
    rule, story, replacement = FAULTS[fault]
    monkeypatch.setattr(*replacement)

    assert play(story).judge.violations[0].split()[0] == rule


def test_an_expected_site_counts_for_events_until_it_is_retired_but_not_for_the_catalog():
    with new_stage(Story(leaves=True)) as stage:
        stage.down("w0", "stop")
        stage.wait(20)
        assert list(stage.fire("e1", "job").errors) == ["w"]
        assert stage.sites.get("e1", "/v1/catalog/datacenters") == ["e"]

        stage.retire("e", "w")

        assert stage.fire("e1", "job").status == 200
        assert stage.sites.rotate("e0")[0] == 0


def test_a_server_that_misses_a_seed_installs_no_key_until_the_seed_is_removed():
    with new_stage(Story()) as stage:
        sites = stage.sites
        for step in REBUILT:
            stage.take(*step)
        status, output = sites.rotate("e0")
        assert (status, "retry_join_wan" in output) == (1, True)
        assert [len(pool["Keys"]) for pool in sites.get("e0", "/v1/operator/keyring")] == [1, 1]
        assert stage.fire("e1", "job").answer["Receipts"]["Complete"]

        settings = stage.fleet.own_settings["e0"]
        settings["retry_join_wan"] = settings["retry_join_wan"][:1]
        sites.run(stage.fleet.reload("e0"))
        stage.wait(1)

        assert sites.rotate("e0")[0] == 0
        assert "Warning" not in stage.fire("e1", "job").answer


def test_the_retry_of_an_event_that_all_sites_have_replaced_fails_only_if_they_differ():
    with new_stage(Story()) as stage:
        stage.take(*DEPLOY)
        stage.take(*DEPLOY)
        assert stage.retry("e1", 1).status == 200
        for step in (CUT, DEPLOY, HEAL):
            stage.take(*step)

        assert list(stage.retry("e1", 2).errors) == ["e", "w"]
    assert stage.judge.violations == []


@pytest.mark.parametrize("options", ["wait=30s", "receipts&wait=30s"])
def test_an_event_outlasts_a_cut_within_its_wait(options):
    with new_stage(Story()) as stage:
        stage.take(*CUT)
        stage.soon(20, *HEAL)

        assert stage.fire("e1", "job", options).status == 200


@pytest.mark.parametrize("agent", ["e0", "e1"])
def test_an_unanswered_event_for_one_site_may_have_been_fired(agent):
    with new_stage(Story()) as stage:
        stage.sites.get(agent, "/v1/event/retained?dc=w")  # opens the connection
        stage.take(*CUT)
        status, body = stage.sites.request(agent, "PUT", "/v1/event/fire/x?dc=w")

    assert (status, body.count(b"may have been fired")) == (500, 1)


def test_a_split_is_reported_although_a_third_site_uses_up_the_wait():
    steps = [CUT, DEPLOY, HEAL, DEPLOY, ("cut", "e", "n"), ("retry", "e1", 1)]

    assert play(Story(steps, "ewn")).judge.violations == []


def test_a_dead_server_leaves_time_for_the_next_one_of_its_site(monkeypatch):
    with new_stage(Story()) as stage:
        stage.down("w1", "power")
        servers = stage.fleet.monitor("e0").agent.servers
        known = servers.of
        address = (stage.fleet.loop.machines["w1"].ip, 8300)
        dead = {"w": [replace(known("w")[0], name="w1", address=address)]}
        monkeypatch.setattr(servers, "of", lambda dc: [*dead.get(dc, ()), *known(dc)])
        monkeypatch.setattr("random.shuffle", lambda _: None)

        assert stage.fire("e1", "job", "wait=5s").status == 200


@pytest.mark.parametrize(("days", "expired"), [(0.5, 0), (2, 1)])
def test_an_end_waits_for_a_day_while_its_sender_is_off(days, expired):
    lost = ("down", "w0", "kill"), ("wait", 70), ("retire", "e", "w")

    stage = play(Story([*lost, ("down", "e0", "power"), ("days", days)], "ewn", seed=268))

    assert (stage.judge.violations, len(stage.fleet.record.expired)) == ([], expired)
