"""The record of a run with datacenters judges views, kills and events within each pool."""

from simulations.cluster.results.agreement import settled
from simulations.cluster.results.datacenters import Crossing, DatacentersRecord
from simulations.cluster.results.pool_tables import pool_tables
from simulations.cluster.results.reach import event_reaches, kill_reaches, silent, undelivered
from simulations.cluster.results.record import Query
from simulations.cluster.results.report import figure_table
from simulations.cluster.results.samples import measure
from simulations.cluster.results.story import lanes
from simulations.local.agent import ALIVE, FAILED


def two_datacenters():
    record = DatacentersRecord(["east", "west"], [])
    record.begin(["east-000", "east-001", "west-000", "west-001"])
    record.length = 100.0
    return record


def crossing(error=""):
    return Crossing("key", "deploy", "east-001", "west", 0, at=1.0, answered=11.0, error=error)


def test_a_kill_is_noticed_by_all_once_its_own_datacenter_has_noticed():
    record = two_datacenters()
    record.ended("west-001", 1.0, "kill")
    assert not settled(record)

    record.saw("west-000", "west-001", FAILED, 4.0)

    assert settled(record)
    assert [reach.until_all for reach in kill_reaches(record).values()] == [3.0]


def test_a_wrong_view_of_the_wan_pool_keeps_the_run_from_settling():
    record = two_datacenters()
    record.wan_changes.append((40.0, "east-000", "west-000", FAILED))
    assert not settled(record)

    record.wan_changes.append((70.0, "east-000", "west-000", ALIVE))

    assert settled(record)
    assert pool_tables(record)["Pools"][1] == [
        ("east", "2", "never", "0", "-", "right throughout"),
        ("west", "2", "never", "0", "-", "right throughout"),
        ("WAN", "2", "at second 40.0", "1", "-", "right since second 70.0"),
    ]
    states = {lane.name: [state for *_, state in lane.states] for lane in lanes(record, "").lanes}
    assert states["west-000"] == ["alive"]
    assert states["west-000 in the WAN pool"] == ["alive", "failed", "alive"]


def test_events_and_queries_are_owed_to_one_datacenter():
    record = two_datacenters()
    record.fired("local", "deploy", "east-001", 1.0)
    record.arrived("local", "east-001", 1.0)
    record.crossed(crossing())
    record.arrived("key", "west-000", 1.25)

    missed = {key: reach.missed for key, reach in event_reaches(record).items()}

    assert missed == {"local": ["east-000"], "key": ["west-001"]}
    assert undelivered(record) == 2
    assert silent(record, Query(1.0, "load", "west-000", 0, ["west-000"])) == ["west-001"]
    assert pool_tables(record)["Events between datacenters"][1] == [
        ("1.0", "deploy", "east", "west", "250 ms", "never")
    ]


def test_an_event_that_was_confirmed_is_owed_even_if_its_sender_dies():
    record = two_datacenters()
    record.crossed(crossing())
    record.ended("east-001", 12.0, "kill")

    assert undelivered(record) == 2


def test_a_fire_that_failed_is_not_owed_but_its_arrival_is_shown():
    record = two_datacenters()
    record.crossed(crossing(error="timed out"))
    [before] = pool_tables(record)["Events between datacenters"][1]

    record.arrived("key", "west-000", 21.0)

    [after] = pool_tables(record)["Events between datacenters"][1]
    assert undelivered(record) == 0
    assert before[-2:] == ("did not arrive", "the fire FAILED after 10 s")
    assert after[-2:] == ("20 s", "the fire FAILED after 10 s")


def killed_server():
    record = two_datacenters()
    record.ended("west-000", 60.0, "kill")
    record.saw("west-001", "west-000", FAILED, 65.0)
    return record


def test_the_kill_of_a_server_has_a_time_for_each_of_its_pools():
    record = killed_server()
    record.wan_changes.append((100.0, "east-000", "west-000", FAILED))

    row, table = measure(record), dict(figure_table(record)[1])

    assert (row["kill_all_s"], row["wan_kill_all_s"]) == (5, 40)
    assert table["Time until all nodes of its datacenter noticed a kill (median)"] == "5 s"
    assert table["Time until the whole WAN pool noticed a server's kill (median)"] == "40 s"


def test_a_kill_that_the_wan_pool_missed_counts_as_never():
    record = killed_server()

    row = measure(record)

    assert (row["wan_kill_all_s"], row["wan_kill_all_s_at_least"]) == (float("inf"), 40)
    assert "never for 1 of 1 kill" in dict(figure_table(record)[1]).values()


def test_the_timeline_shows_the_change_that_ended_the_run():
    record = killed_server()
    record.wan_changes.append((100.0, "east-000", "west-000", FAILED))

    states = {lane.name: lane.states for lane in lanes(record, "").lanes}

    assert states["west-000 in the WAN pool"][-1] == (100, 103, "failed")
    assert record.length == 100
