"""Which event of a name is the last, also if the outcomes file has lost its end."""

from gossip.handlers.run_table import RunTable
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Run

RUNNING, HANDLED = ReceiptState.RUNNING, ReceiptState.HANDLED


def lines(handler: str, *versions: int) -> list[Run]:
    """Return the lines of one whole run, which gets these versions."""
    return [
        Run("deploy", f"v{version}", version, 0.0, state, handler=handler)
        for state in (RUNNING, HANDLED)
        for version in versions
    ]


def last_after(*runs: Run) -> tuple[str, dict[str, ReceiptState]]:
    table = RunTable()
    for run in runs:
        table.add(run)
    last = table.last("deploy")
    (ident,) = {run.id for run in last.values()}
    return ident, {handler: run.state for handler, run in last.items()}


def test_a_torn_run_leaves_its_last_event_the_last():
    assert last_after(*lines("watch", 1, 2, 3)[:-1]) == ("v3", {"watch": RUNNING})


def test_a_torn_run_of_a_slower_handler_makes_its_last_event_the_last():
    torn = lines("slow", 1, 2)[:-1]

    assert last_after(*lines("fast", 1, 2, 3), *torn) == ("v2", {"fast": HANDLED, "slow": RUNNING})


def test_a_slower_handler_that_ends_an_older_event_makes_it_the_last():
    assert last_after(*lines("fast", 1, 2), *lines("slow", 1))[0] == "v1"


def test_a_slower_handler_does_so_also_while_the_faster_one_runs():
    assert last_after(*lines("fast", 1), lines("fast", 2)[0], *lines("slow", 1))[0] == "v1"


def test_a_later_run_of_the_same_handler_makes_an_older_event_the_last():
    earlier = *lines("other", 1), *lines("watch", 2)

    assert last_after(*earlier, *lines("watch", 1))[0] == "v1"
