"""``compare`` says when it judges a figure by a single kill or event."""

from simulations.cluster.results.comparison import Comparison
from simulations.cluster.results.live import comparison_lines
from simulations.cluster.results.report import comparison_document
from simulations.local.agent import FAILED
from simulations.plans.plan import Plan
from simulations.reports.page import html
from tests.simulations.cluster.test_figures import made_up

KILL_FIGURES = ["kill noticed first, s", "kill noticed by a node, s", "kill noticed by all, s"]


def run(*, kills="", events=0, delay=2.0):
    """The nodes a and b notice every kill, and get every event."""
    record = made_up(*"abcd")
    for name in kills:
        record.ended(name, 10.0, "kill")
        record.saw("a", name, FAILED, 10.0 + delay)
        record.saw("b", name, FAILED, 10.1 + delay)
    for key in map(str, range(events)):
        record.fired(key, "deploy", "d", 1.0)
        record.arrived(key, "a", 1.1)
        record.arrived(key, "b", 1.2)
    return record


def terminal_and_page(comparison):
    page = html(comparison_document(comparison, "again").lines, {})
    return "\n".join(comparison_lines(comparison)), page


def test_one_kill_is_one_sample_however_many_nodes_notice_it():
    virtual = [run(kills="c", events=2, delay=3.0)] * 20
    comparison = Comparison(Plan(), run(kills="c", events=2), virtual)

    for text in terminal_and_page(comparison):
        assert "The times of kills are judged by a single sample: 1 kill on the agents. " in text
        assert "The times of events" not in text
    assert comparison.to_dict()["single_sample"] == KILL_FIGURES
    assert comparison.far() == KILL_FIGURES, "the exit status stays"


def test_a_single_sample_is_also_named_if_the_figures_agree():
    comparison = Comparison(Plan(), run(events=1), [run(events=1)])

    for text in terminal_and_page(comparison):
        assert "single sample: 1 event on the agents and 1 in the simulator. " in text
    assert comparison.far() == []


def test_a_single_sample_of_the_simulator_is_named():
    comparison = Comparison(Plan(), run(kills="cd"), [run(kills="c"), run()])

    for text in terminal_and_page(comparison):
        assert "single sample: 1 kill in the simulator. " in text


def test_a_kill_that_nobody_noticed_is_no_second_sample():
    real = run(kills="c")
    real.ended("d", 39.0, "kill")

    assert Comparison(Plan(), real, [run(kills="cd")]).to_dict()["single_sample"] == KILL_FIGURES


def test_nothing_is_said_of_two_samples_or_of_none():
    comparison = Comparison(Plan(), run(kills="cd"), [run(kills="cd")])

    assert not any("single sample" in text for text in terminal_and_page(comparison))
    assert comparison.to_dict()["single_sample"] == []
