"""Stories across days that no search can draw, or whose outcome its model leaves open."""

import pytest

from agent.config.blocks import Ports
from tests.agent.deployments.machines import FailOnce, Heal, Outage, Partition
from tests.agent.deployments.people import AwaitCommands, AwaitRun, Deploy, Forget, Resume
from tests.agent.incidents.record import DAY
from tests.support.long_stories import long_story

pytestmark = pytest.mark.slow


@pytest.fixture
def pool():
    with long_story(4) as pool:
        yield pool


def test_a_quiet_year_leaves_no_trace(pool):
    pool.deploy("v1", retain=True, batch=1)
    pool.days(400)
    assert pool.fleet.monitor("m0").agent.cluster.stalls() == []

    pool.restart("m0", "m1")
    pool.add("m4")
    pool.add("m5", handler="user")

    assert pool.told() == []
    assert list(map(pool.versions, ("m0", "m4", "m5"))) == [["v1"], ["v1"], []]


# The whole pool is off


@pytest.mark.parametrize(
    ("order", "days"),
    [
        ("m3 m0 m1 m2", 2),
        ("m0 m1 m3 m2", 5),
        ("m3 m0 m1 m2", 0.9988),
    ],
)
def test_the_member_that_stays_off_after_a_shutdown_is_reported(pool, order, days):
    pool.deploy("v1")
    pool.stop(*order.split())
    pool.days(days)
    pool.start("m0", "m1", "m2")

    assert pool.told() == ["missing m3 open"]
    assert list(pool.wrong("m0")) == list(pool.wrong("m2")) == ["m3"]


def test_so_is_one_that_has_stopped_without_leaving_as_a_server_does(pool):
    pool.run(pool.fleet.monitor("m3").agent.absence.promise_return(60))
    pool.cut_power("m3")
    pool.stop("m0", "m1", "m2")
    pool.days(4)
    pool.start("m0", "m1", "m2")

    assert pool.told() == ["missing m3 open"]


def test_a_witness_of_the_leave_that_starts_late_leaves_the_incident_open(pool):
    pool.stop("m0", "m1", "m3", "m2")
    pool.days(2)
    pool.start("m0", "m1")
    assert sorted(pool.told()) == ["missing m2 open", "missing m3 open"]

    pool.start("m2")

    assert pool.told() == ["missing m2 returned"]


def test_after_six_days_nobody_is_awaited(pool):
    pool.stop("m0", "m3", "m1", "m2")
    pool.days(14)
    pool.start("m0", "m1", "m2")

    assert pool.told() == []


# Closed incidents


@pytest.mark.parametrize("after_shutdown", [False, True])
def test_a_member_that_slept_through_an_incident_does_not_open_it_again(pool, after_shutdown):
    pool.stop("m3", "m2")
    if after_shutdown:
        pool.stop("m0", "m1")
        pool.days(2)
        pool.start("m0", "m1")
    assert sorted(pool.told()) == ["missing m2 open", "missing m3 open"]
    pool.restart("m0")
    pool.days(2)
    assert "No message will announce a later return." in pool.fleet.inbox[-1].text
    assert sorted(pool.told()) == ["missing m2 given up", "missing m3 given up"]

    pool.start("m2")
    pool.restart("m0")

    assert pool.told() == []


def test_a_shutdown_does_not_prolong_an_incident_that_was_told(pool):
    pool.stop("m3", "m2")
    pool.wait(100)
    assert sorted(pool.told()) == ["missing m2 open", "missing m3 open"]
    pool.stop("m0", "m1")
    pool.days(2)
    pool.start("m2", "m0", "m1")

    assert sorted(pool.told()) == ["missing m2 returned", "missing m3 given up"]


@pytest.mark.parametrize("days", [2, 10])
def test_a_member_that_returns_does_not_miss_one_that_was_retired_meanwhile(pool, days):
    pool.cut_power("m2")
    pool.stop("m3", for_good=True)
    pool.days(days)
    pool.start("m2")

    assert [one for one in pool.told() if "m3" in one] == []


def test_an_incident_of_forty_days_resolves_once():
    with long_story(check="script", settings={"report_checks": 10}) as pool:
        pool.take(Outage("m1", 99 * DAY))
        assert pool.told() == ["unhealthy m1 open"]
        pool.days(40)
        pool.restart("m0")
        pool.stage.software.down_until.clear()
        pool.wait(200)

        assert pool.told() == ["unhealthy m1 returned"]


# Retirements


def lose_last_member(pool):
    pool.take(Deploy("v1", batch=1, healthy=3))
    pool.take(AwaitRun("m3"))
    pool.cut_power("m3")
    pool.take(AwaitCommands())


@pytest.mark.parametrize(("days", "prune"), [(2, False), (0.95, False), (10, True)])
def test_a_force_leave_does_not_wear_off(pool, days, prune):
    lose_last_member(pool)
    pool.force_leave("m3", prune=prune)
    pool.days(days)
    assert pool.wrong("m1") == {}

    pool.restart("m0", "m1", "m2")

    assert pool.wrong("m2") == {}
    assert pool.resume("m1") == 0


def test_an_agent_that_was_off_learns_of_a_retirement_from_any_witness(pool):
    lose_last_member(pool)
    pool.stop("m1")
    pool.force_leave("m3")
    pool.take(Partition(("m0",)))
    pool.days(10)
    pool.start("m1")
    pool.restart("m2")

    assert "m3" not in pool.wrong("m1")


def test_a_retired_member_that_returns_counts_again_until_another_force_leave(pool):
    lose_last_member(pool)
    pool.force_leave("m3")
    pool.stop("m1")
    pool.start("m3")
    pool.cut_power("m3")
    pool.days(10)
    pool.start("m1")
    assert pool.wrong("m1") == pool.wrong("m0") == {"m3": "left"}

    pool.force_leave("m3")

    assert pool.wrong("m1") == {}
    assert pool.resume("m2") == 0


@pytest.mark.parametrize("is_one_cut_off", [False, True])
def test_a_leave_in_the_last_turn_never_becomes_a_force_leave(pool, is_one_cut_off):
    pool.take(Deploy("v1", batch=1, healthy=3))
    pool.take(AwaitRun("m3"))
    if is_one_cut_off:
        pool.take(Partition(("m1",)))
    pool.stop("m3", for_good=True)
    pool.wait(60)
    pool.take(Heal())
    pool.wait(100)
    pool.days(2)

    assert pool.wrong("m0") == {}
    assert pool.resume("m0") == 2


# Events


def test_a_rollout_is_resumed_after_forty_days(pool):
    pool.take(FailOnce("m1"))
    assert pool.deploy("v1", batch=1, retain=True) == 2
    pool.days(40)
    pool.restart("m0")
    assert pool.resume("m0") == 2
    assert list(map(pool.versions, pool.fleet.running)) == [["v1"], ["v1"], [], []]

    pool.take(Resume())  # as printed, with a higher -max-failures
    pool.take(AwaitCommands())

    assert list(map(pool.versions, pool.fleet.running)) == [["v1"]] * 4


def test_a_forgotten_event_does_not_return_with_a_member(pool):
    pool.deploy("v1", retain=True)
    pool.stop("m2")
    pool.take(Forget("m0"))
    pool.days(100)
    pool.start("m2")
    pool.add("m4")
    pool.wait(30)

    assert pool.versions("m4") == []


def test_a_plain_handler_is_told_of_a_loss_although_the_others_have_restarted():
    with long_story(handler="user") as pool:
        pool.deploy("v1")
        pool.stop("m2")
        pool.deploy("v2")
        pool.days(2)
        pool.restart("m0", "m1")
        pool.start("m2")
        pool.wait(30)
        pool.deploy("v3")

        runs = [run for run in pool.stage.history.runs if run.machine.name == "m2"]
        assert [(run.version, run.missed) for run in runs] == [("v1", 0), ("v3", 1)]


def test_plain_handlers_catch_up_in_order_after_a_split_of_ten_days():
    with long_story(4, handler="user") as pool:
        pool.deploy("v1")
        pool.take(Partition(("m2", "m3")))
        pool.deploy("v2")
        pool.days(10)
        pool.deploy("v3")
        pool.take(Heal())
        pool.wait(300)

        assert list(map(pool.versions, pool.fleet.running)) == [["v1", "v2", "v3"]] * 4


def test_a_machine_with_last_weeks_clock_brings_no_event_back():
    with long_story(handler="user") as pool:
        pool.deploy("v1")
        pool.stop("m2")
        pool.days(7, stops_clocks=True)
        pool.add("m3", handler="user")
        pool.start("m2")
        pool.wait(60)

        assert list(map(pool.versions, pool.fleet.running)) == [["v1"], ["v1"], ["v1"], []]


# Datacenters


def test_datacenters_rejoin_after_they_have_given_each_other_up():
    with long_story(0) as pool:
        fleet = pool.fleet
        fleet.has_full_servers = True  # a closed server port would be an incident of its own
        for name in "ab":
            fleet.own_settings[name] = {
                "server": True,
                "bootstrap": True,
                "datacenter": name,
                "bind_addr": "0.0.0.0",  # aiohttp would bind a real socket to any other
                "advertise_addr": fleet.loop.machine_called(name).ip,
                "ports": Ports(serf_wan=8302, server=8300),
                "reconnect_timeout_wan": 3 * DAY,  # by default, a site's last server stays listed
                "retry_join_wan": (fleet.loop.machine_called("a").ip,),
            }
        fleet.on_status = lambda *_: None
        pool.start("a", "b")
        pool.days(2)
        assert pool.told() == []
        pool.take(Partition(("b",)))
        pool.wait(100)
        pool.days(4)
        assert pool.told() == ["datacenter b.b open", "datacenter b.b given up"]

        pool.take(Heal())
        pool.wait(400)

        assert pool.get("a", "/v1/catalog/datacenters") == ["a", "b"]
