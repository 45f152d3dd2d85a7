"""A report counts the false alarms that some node raised, and names their members."""

from simulations.cluster.results.alarms import false_alarms
from simulations.cluster.results.comparison import Comparison
from simulations.cluster.results.datacenters import DatacentersRecord
from simulations.cluster.results.live import comparison_lines, record_lines
from simulations.cluster.results.record_json import record_json
from simulations.cluster.results.report import Scope, comparison_document, record_document
from simulations.cluster.results.samples import measure
from simulations.local.agent import ALIVE, FAILED
from simulations.plans.datacenters import server_of
from simulations.plans.plan import Plan
from simulations.reports.page import html
from tests.simulations.cluster.test_figures import A, B, C, made_up, simulated

NAMES = "Running nodes that were called failed"


def restarted_together(*, witnessed=True):
    """B and C are killed at second 1, and start again at second 18."""
    record = made_up(A, B, C)
    for name in (B, C):
        record.ended(name, 1.0, "kill")
        if witnessed:
            record.saw(A, name, FAILED, 4.0)
        record.began(name, 18.0)
    return record


def terminal_and_page(record, plan=None, scope=Scope()):  # noqa: B008 - it is frozen
    plan = plan or Plan()
    document = record_document(plan, record, "again", scope=scope)
    return "\n".join(record_lines(record, plan, scope)), html(document.lines, {})


# What counts


def test_old_news_of_a_real_kill_is_no_false_alarm():
    record = restarted_together()
    record.saw(B, C, FAILED, 18.4)
    record.saw(B, C, ALIVE, 18.5)

    assert false_alarms(record) == 0
    assert record_json(record)["false_alarms"] == []
    assert not any(NAMES in text for text in terminal_and_page(record))


def test_the_list_of_an_observers_earlier_process_is_ignored():
    record = restarted_together()
    record.changes.insert(0, (0.5, B, C, ALIVE))
    record.saw(B, C, FAILED, 18.4)

    assert false_alarms(record) == 0


def test_old_news_that_reaches_a_new_node_is_no_false_alarm():
    record = restarted_together()
    record.began("new", 18.0)
    record.saw("new", C, FAILED, 18.4)

    assert false_alarms(record) == 0


def test_old_news_during_a_pause_is_not_blamed_on_the_pause():
    record = restarted_together()
    record.did(18.2, 20.0, "pause", [C])
    record.saw(B, C, FAILED, 18.4)

    assert measure(record)["paused_called_failed"] == 0


def test_a_restarted_observer_that_listed_the_member_alive_raises_a_false_alarm():
    record = restarted_together()
    record.saw(B, C, ALIVE, 18.5)
    record.saw(B, C, FAILED, 25.0)

    assert false_alarms(record) == 1


def test_news_of_another_nodes_false_alarm_counts():
    record = restarted_together()
    record.saw(A, C, ALIVE, 18.5)
    record.saw(A, C, FAILED, 25.0)
    record.saw(B, C, FAILED, 26.0)

    assert false_alarms(record) == 2


def test_a_first_failure_counts_once_no_node_lists_the_kill_any_more():
    """A node does not list a member that was suspected at its join, but it can declare it failed."""
    record = restarted_together()
    record.saw(A, C, ALIVE, 18.5)
    record.began("new", 30.0)
    record.saw("new", C, FAILED, 33.0)

    assert false_alarms(record) == 1


def test_old_news_may_be_observed_after_its_source_has_dropped_it():
    record = restarted_together()
    record.saw(A, C, ALIVE, 18.3)
    record.saw(B, C, FAILED, 18.4)

    assert false_alarms(record) == 0


def test_old_news_from_the_observers_snapshot_is_no_false_alarm():
    record = restarted_together()
    record.ended(A, 10.0, "kill")
    record.began(A, 30.0)
    record.saw(A, C, FAILED, 30.3)

    assert false_alarms(record) == 0


def test_a_failure_counts_if_no_node_had_noticed_the_kill():
    record = restarted_together(witnessed=False)
    record.saw(B, C, FAILED, 18.4)

    assert false_alarms(record) == 1


def test_an_observer_that_gives_up_waiting_for_a_running_peer_raises_a_false_alarm():
    record = restarted_together()
    record.saw(B, C, FAILED, 18.0 + 45.3)

    assert false_alarms(record) == 1


def test_each_pool_has_its_own_old_news():
    east, west, north = servers = [server_of(name) for name in ("east", "west", "north")]
    wan = [(4.0, east, north, FAILED), (18.4, west, north, FAILED), (30.0, east, west, FAILED)]
    record = DatacentersRecord(["east", "west", "north"], wan)
    record.begin(servers)
    for name in (west, north):
        record.ended(name, 1.0, "kill")
        record.began(name, 18.0)

    assert record_json(record)["pools"]["WAN"]["running members said failed"] == 1
    assert f"{NAMES}: {west} in the WAN pool (once)." in record_lines(record)


# Names


def test_the_members_are_named_in_the_terminal_on_the_page_and_in_json():
    record = made_up(A, B, C)
    record.did(4.0, 6.0, "pause", [A])
    for by, about, at in [(B, A, 5.0), (C, B, 7.0), (B, C, 8.0), (A, C, 9.0)]:
        record.saw(by, about, FAILED, at)

    for text in terminal_and_page(record):
        assert f"{NAMES}: {C} (2 times), {B} (once)." in text
    assert record_json(record)["false_alarms"] == [
        {"member": C, "pool": "", "times": 2, "first_at": 8.0, "first_by": B},
        {"member": B, "pool": "", "times": 1, "first_at": 7.0, "first_by": C},
    ]


def test_the_text_names_only_a_few_members():
    record = made_up(*"abcdefg")
    for about in "bcdefg":
        record.saw("a", about, FAILED, 5.0)

    assert f"{NAMES}: b (once), c (once), d (once), e (once) and 2 more." in record_lines(record)
    assert len(record_json(record)["false_alarms"]) == 6


def test_a_table_of_several_seeds_names_the_members_of_all():
    calm, troubled = made_up(A, B), made_up(A, B)
    troubled.saw(A, B, FAILED, 5.0)

    for text in terminal_and_page(calm, scope=Scope([calm, troubled, troubled])):
        assert f"{NAMES}, in 3 runs together: {B} (2 times)." in text


def test_a_comparison_names_the_members_of_each_side():
    real, virtual = made_up(A, B), made_up(A, B)
    real.saw(A, B, FAILED, 5.0)
    virtual.saw(B, A, FAILED, 5.0)
    comparison = Comparison(Plan(), real, [virtual])

    document = comparison_document(comparison, "again")
    for text in ("\n".join(comparison_lines(comparison)), html(document.lines, {})):
        assert f"Running agents that were called failed: {B} (once)." in text
        assert f"Running simulated nodes that were called failed: {A} (once)." in text
    assert [one["member"] for one in document.data["simulator_false_alarms"]] == [A]


def test_both_sides_of_a_simulated_partition_are_named():
    plan, record = simulated({"at": 1, "do": "partition", "nodes": C, "seconds": 20})

    for text in terminal_and_page(record, plan):
        assert f"{NAMES}: {C} (2 times), {A} (once), {B} (once)." in text
