"""After a partition, the busier side's deployment wins. If it is the earlier one, the operator is told."""

import pytest

from tests.support.web_servers import ID, OTHER_ID

pytestmark = pytest.mark.slow

BUSY = "web-1", "web-2"
QUIET = "web-3", "web-4"
ALL = BUSY + QUIET
WARNING = "a later deployment has lost to an earlier one"


@pytest.fixture
def pool(servers):
    servers.start(*ALL)
    return servers


def split(pool):
    """Cut the pool in two, and let the Lamport clock of one side run ahead."""
    network = pool.machines.fleet.loop.network
    network.cut("cut", lambda x, y: (x.name in BUSY) != (y.name in BUSY))
    pool.machines.wait(40)
    for _ in range(5):
        pool.gossip("event tick")


def heal(pool):
    machines = pool.machines
    machines.fleet.loop.network.mend("cut")
    machines.until(
        lambda: all(set(machines.members(name).values()) == {"alive"} for name in ALL), within=120
    )
    machines.wait(40)


def deploy(pool, at, payload, query=""):
    status, text = pool.fire(query, payload, at=at)
    assert status == 200, text
    pool.machines.wait(10)


def overviews(pool):
    """Return the overviews that report a lost deployment, by member."""
    texts = {name: pool.machines.request(name, "GET", "/v1/agent/overview") for name in ALL}
    assert {status for status, _ in texts.values()} == {200}
    return {name: text.decode() for name, (_, text) in texts.items() if b"has lost to" in text}


def warnings(caplog):
    return [line for line in caplog.messages if WARNING in line]


def assert_no_alarm(pool, caplog):
    pool.machines.wait(10)
    assert (warnings(caplog), overviews(pool)) == ([], {})
    assert "made later" not in pool.gossip("receipts deploy")


@pytest.mark.parametrize(("option", "skew"), [("", 0), ("&retain", 0), ("", -5), ("", 300)])
def test_a_loss_is_reported_on_both_sides_until_the_next_deployment(pool, caplog, option, skew):
    pool.machines.fleet.clock_errors["web-3"] = skew
    deploy(pool, "web-1", "v0", option)
    split(pool)
    deploy(pool, "web-1", "v1", f"id={ID}{option}")
    deploy(pool, "web-3", "v2", f"id={OTHER_ID}{option}")
    heal(pool)

    assert {pool.ran[name][-1] for name in ALL} == {"v1"}
    assert len(warnings(caplog)) == len(ALL)
    assert all(f"winner={ID} loser={OTHER_ID}" in line for line in warnings(caplog))
    found = overviews(pool)
    assert set(found) == set(ALL)
    assert all(ID in text and OTHER_ID in text and "Fire the" in text for text in found.values())
    for name, verb in (("web-2", "superseded"), ("web-4", "replaced")):
        output = pool.gossip(f"receipts -member={name} deploy", status=2)
        assert f'"v1" ({ID}) has {verb} "v2" ({OTHER_ID}), which was made later' in output

    caplog.clear()
    deploy(pool, "web-3", "v2", option)
    assert {pool.ran[name][-1] for name in ALL} == {"v2"}
    assert_no_alarm(pool, caplog)


def test_a_loss_is_still_reported_after_a_restart(pool):
    split(pool)
    deploy(pool, "web-1", "v1")
    deploy(pool, "web-3", "v2")
    heal(pool)

    for name in ("web-2", "web-4"):
        pool.restart(name)

    assert set(overviews(pool)) == set(ALL)


@pytest.mark.parametrize("skew", [-300, 0, 300])
def test_no_alarm_if_the_later_deployment_wins_whatever_the_clocks(pool, caplog, skew):
    pool.machines.fleet.clock_errors["web-3"] = skew
    split(pool)
    deploy(pool, "web-3", "v1")
    deploy(pool, "web-1", "v2")
    heal(pool)

    assert {pool.ran[name][-1] for name in ALL} == {"v2"}
    assert_no_alarm(pool, caplog)


def test_no_alarm_if_the_first_retained_events_are_ordered_by_their_dates(pool, caplog):
    split(pool)
    deploy(pool, "web-1", "v1", "retain")
    deploy(pool, "web-3", "v2", "retain")
    heal(pool)

    assert {pool.ran[name][-1] for name in ALL} == {"v2"}
    assert_no_alarm(pool, caplog)


def test_no_alarm_for_a_wrong_clock_in_a_connected_pool(pool, caplog):
    pool.machines.fleet.clock_errors["web-3"] = -300
    deploy(pool, "web-1", "v1")
    deploy(pool, "web-3", "v2")

    assert_no_alarm(pool, caplog)


def test_no_alarm_if_both_sides_deploy_the_same_payload(pool, caplog):
    split(pool)
    deploy(pool, "web-1", "v1")
    deploy(pool, "web-3", "v1")
    heal(pool)

    assert_no_alarm(pool, caplog)


def test_no_alarm_for_a_late_retry(pool, caplog):
    deploy(pool, "web-1", "v1", f"id={ID}&where=app=web")
    deploy(pool, "web-1", "v2")
    pool.start("runner", tags={}, event_handlers=())
    deploy(pool, "runner", "v1", f"id={ID}&where=app=web")

    assert {pool.ran[name][-1] for name in ALL} == {"v2"}
    assert_no_alarm(pool, caplog)
