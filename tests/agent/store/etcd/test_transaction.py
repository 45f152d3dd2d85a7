"""The shape of the request for a transaction."""

import pytest

from agent.model.entries import KeyEntry
from agent.store.etcd.records import Head
from agent.store.etcd.transaction import MAX_FLAT, Transaction

MAX_TXN_OPS = 128


def levels(keys):
    """Return the number of operations at each level of nesting."""
    transaction = Transaction(b"gossip/dc1/")
    assert transaction.add(KeyEntry(str(number), b"", 0, 0, "", 1, 1) for number in range(keys))
    request, sizes = transaction.request(Head(), Head()), []
    while request:
        sizes.append(len(request["success"]))
        request = request["success"][0].get("request_txn")
    return sizes


def test_the_largest_transaction_of_a_client_is_not_nested():
    assert levels(64) == [65]


@pytest.mark.parametrize("keys", [MAX_FLAT, MAX_FLAT + 1, 1601])
def test_the_levels_together_stay_within_the_limit_of_etcd(keys):
    assert sum(levels(keys)) <= MAX_TXN_OPS
