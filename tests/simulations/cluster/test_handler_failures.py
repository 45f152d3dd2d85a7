"""Which failure of a handler fails a plan, and which only warns."""

import pytest

from simulations.cluster.results.handler_failures import note_handler_failures
from simulations.cluster.results.outcomes import HandlerRun, Outcome
from simulations.cluster.results.record import Record
from simulations.plans.plan import Plan


@pytest.mark.parametrize(
    ("at", "fault", "node", "fails"),
    [
        (0.5, "pause", "b", False),
        (1.5, "pause", "b", True),
        (3.0, "kill", "b", True),
        (3.0, "pause", "a", False),
        (3.0, "partition", "b", False),
        (3.0, "kill app", "b", False),
        (5.0, "partition", "a", True),
        (0.5, "tags", "a", True),
    ],
)
def test_an_event_of_second_1_whose_handler_fails_from_second_2_to_4(at, fault, node, fails):
    record = Record("processes")
    record.has_handlers = True
    record.fired("id", "deploy", "b", 1.0, 0)
    record.did(at, at, fault, [node], 1)
    run = HandlerRun("a", "handler", "handler", ("deploy",), True, 2.0, 4.0, Outcome.FAILED, "why")
    record.handler_runs.append(run)

    note_handler_failures(Plan(), record)

    assert (len(record.problems), len(record.warnings)) == (fails, not fails)
