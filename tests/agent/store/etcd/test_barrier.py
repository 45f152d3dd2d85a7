"""What the barrier logs during an outage of an hour."""

from unittest.mock import Mock

import pytest

from agent.store.etcd.barrier import Barrier
from agent.store.etcd.client import EtcdError


@pytest.mark.parametrize(("causes", "lines"), [(1, 1), (3, 3), (3600, 17)])
def test_a_changed_cause_is_logged_without_flooding_the_log(monkeypatch, caplog, causes, lines):
    barrier = Barrier(Mock(), Mock(), Mock())
    monkeypatch.setattr("agent.store.etcd.barrier.now", lambda: second)
    for second in range(3600):
        barrier.fail(EtcdError(f"cause {second % causes}"))
    assert len(caplog.messages) == len(set(caplog.messages)) == lines
