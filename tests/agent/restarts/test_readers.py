"""Every kind of reader on a real agent, and the judge of what they got."""

import sys

import pytest

from tests.agent.restarts.readers.record import Closed, Got, Kind, Loss, Record, Session
from tests.agent.restarts.readers.rounds import ROUNDS, disturb_readers
from tests.agent.restarts.readers.rules import judge

pytestmark = pytest.mark.slow

NAMES = ["deploy", "tick"] * 10
"""The even events are deployments. The log keeps five, so events 0 to 14 expire."""


@pytest.mark.parametrize(("seed", "overruns"), [(1, False), (11, True)])
async def test_e18_e19_e20_e21_readers_get_what_the_log_has(tmp_path, seed, overruns):
    record, wrong = await disturb_readers(len(ROUNDS), tmp_path, seed=seed)

    assert wrong == []
    assert (record.capacity < record.fired) == overruns


ONE_TOO_MANY = """
import sys
from agent.cli import main
from agent.watches.consumers.consumer import Consumer

acknowledge = Consumer.acknowledge
Consumer.acknowledge = lambda self, position, reason: acknowledge(
    self, position + (len(self.read(position, 2)) == 2), None
)
sys.exit(main(sys.argv[1:]))
"""
"""An agent whose acknowledgements also cover the next entry, unless that is the last."""


async def test_a_planted_bug_in_acknowledgements_is_found(tmp_path):
    _, wrong = await disturb_readers(
        1, tmp_path, seed=1, program=(sys.executable, "-c", ONE_TOO_MANY)
    )

    assert wrong
    assert all(line.startswith("lost: consumer of") for line in wrong), wrong


def broken_rules(*seen, kind=Kind.STREAM, name="", began=(2, 2), log=range(15, 20)):
    """Judge one session beside a right one of each kind. A number stands for that event."""
    record = Record(5, NAMES, [list(log)], [Session(one, "", 0, 0, [Got(0)]) for one in Kind])
    seen = [Got(one) if isinstance(one, int) else one for one in seen]
    record.sessions.append(Session(kind, name, *began, seen))
    return [line.partition(":")[0] for line in judge(record)]


def test_right_histories_pass():
    assert broken_rules(2, 3, 4) == []
    assert broken_rules(2, 4, 6, name="deploy") == []
    assert broken_rules(2, Loss(12, 20), 15) == []
    assert broken_rules(2, Loss(2, 10), Loss(10, 20), 15) == []
    assert broken_rules(2, Loss(12, 20), 16, name="deploy") == []
    assert broken_rules(2, Loss(12, 20)) == []
    assert broken_rules(2, Closed(9), kind=Kind.RPC) == []


@pytest.mark.parametrize(("first", "rules"), [(1, ["early"]), (2, []), (5, []), (6, ["lost"])])
def test_a_reader_that_began_in_a_burst_has_bounds_for_its_first_event(first, rules):
    assert broken_rules(first, began=(2, 5)) == rules


def test_e18_repeats_disorder_and_other_events_are_found():
    assert broken_rules(2, 3, 3) == ["twice"]
    assert broken_rules(2, 4, 3) == ["lost", "order"]
    assert broken_rules(1, 2) == ["early"]
    assert broken_rules(2, 3, name="deploy") == ["foreign"]
    assert broken_rules(2, 20) == ["foreign"]


def test_e19_a_silent_loss_and_a_wrong_count_are_found():
    assert broken_rules(2, 4) == ["lost"]
    assert broken_rules(2, 6, name="deploy") == ["lost"]
    assert broken_rules(2, Loss(1, 20), 4, 6) == ["lost"]
    assert broken_rules(2, Loss(None, 20), 15) == ["uncounted"]
    assert broken_rules(2, Loss(11, 20), 15) == ["miscounted"]
    assert broken_rules(2, Loss(3, 20), 5) == ["miscounted"]
    assert broken_rules(2, Loss(5, 20), 16, name="deploy") == ["miscounted"]


def test_e20_a_gap_over_events_that_the_log_had_is_found():
    assert broken_rules(2, Loss(13, 20), 16) == ["false gap"]
    assert broken_rules(2, Loss(12, 19), 15) == ["false gap"]
    assert broken_rules(2, Loss(12, 20), 18, name="deploy") == ["false gap"]
    assert broken_rules(2, Loss(1, 8)) == ["false gap"]
    assert broken_rules(2, Loss(None, 8), 3) == ["uncounted", "false gap"]


def test_a_gap_for_events_of_other_names_is_found_at_a_consumer():
    assert broken_rules(2, Loss(1, 20), 4, name="deploy") == []
    assert broken_rules(2, Loss(1, 20), 4, name="deploy", kind=Kind.CONSUMER) == ["foreign gap"]
    assert broken_rules(2, Loss(1, 20), 6, name="deploy", kind=Kind.CONSUMER) == []


def test_e20_a_needless_end_is_found():
    assert broken_rules(2, Closed(8), kind=Kind.RPC) == ["closed"]
    assert broken_rules(2, Closed(20), kind=Kind.FOLLOW) == ["closed"]


@pytest.mark.parametrize("log", [[16, 17, 18, 19], [15, 17, 16, 18, 19], [15, 16, 17, 18, 18, 19]])
def test_a_log_that_differs_from_what_was_fired_is_found(log):
    assert broken_rules(log=log) == ["log"]


def test_a_run_without_events_is_no_success():
    assert [line.partition(":")[0] for line in judge(Record(5))] == ["evidence"] * len(Kind)
