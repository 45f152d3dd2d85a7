"""An agent forgets short-lived members and their events."""

import re
from functools import partial

import pytest

from gossip.serf.node import Node
from simulations.bench.churn import AGENT, churning, main
from tests.support.memory import objects_of

pytestmark = pytest.mark.slow

SMALL = {
    "agent.monitoring.incidents.ledger.MAX_ENTRY_BYTES": 2000,
    "agent.monitoring.incidents.ledger.MAX_MARK_BYTES": 500,
    "agent.monitoring.incidents.routine.MAX_MEMBERS": 8,
    "agent.pools.names.MIN_PURGE": 8,
    "agent.store.watch.MAX_TOPICS": 16,
    "gossip.serf.event_log.entries.LINGERING": 8,
    "gossip.serf.event_log.series_heads.MAX_ADVERTISED": 8,
    "gossip.serf.status.failure_table.MAX_CANCELLATIONS": 8,
    "gossip.serf.status.failure_table.MAX_ENDS": 8,
    "gossip.swim.broadcast.MAX_TOLD": 8,
    "gossip.swim.meter.MAX_EVENT_NAMES": 1,
    "gossip.aio.Node": partial(Node, journal_size=32),
    "simulations.bench.churn.BATCH": 2,
    "simulations.bench.churn.EVENTS_PER_SECOND": 8,
}
"""Limits that a few dozen members reach. Their events also fill Serf's ring."""
EARLY = re.compile(r"short-lived-000003|10\.128\.0\.4\b|deploy-0000040")
"""The name and address of an early member, and the name of an early event."""


def traces_in(monitor):
    texts = (repr(one) for one in objects_of(monitor) if isinstance(one, str | bytes))
    return {trace for text in texts for trace in EARLY.findall(text)}


def test_a_server_keeps_no_trace_of_a_pruned_member_once_its_histories_are_full(monkeypatch):
    for target, value in SMALL.items():
        monkeypatch.setattr(target, value)

    with churning(server=True, event_retention=5.0, record_size=0) as (fleet, play):
        play(4)
        assert len(traces_in(fleet.monitor(AGENT))) == 3
        play(64)

        assert not traces_in(fleet.monitor(AGENT))


def test_the_command_prints_a_row_for_each_tenth(monkeypatch, capsys):
    monkeypatch.setattr("simulations.bench.churn.BATCH", 1)

    assert main(["-n", "10"]) == 0

    rows = capsys.readouterr().out.splitlines()[1:]
    assert [int(row.split()[0]) for row in rows] == list(range(1, 11))
