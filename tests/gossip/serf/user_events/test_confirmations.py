"""What counts as evidence that a peer has a member's own events."""

import pytest

from gossip.wire.receipt import Receipt, ReceiptAnswer, ReceiptState
from gossip.wire.serf import decode_serf
from tests.support.event_pools import EventPool


@pytest.fixture
def sender():
    """A node beside one peer. It has fired three events, and sent none yet."""
    pool = EventPool()
    host, _ = pool.members(2)
    for number in (1, 2, 3):
        host.node.user_event(f"event-{number}", b"", pool.now)
    return host.node


def state_with(sender, numbers):
    """Return the state of a peer whose ring has these events of the sender."""
    state = decode_serf(sender.membership.delegate.local_state(join=False))
    state.sender, state.digest = "peer", 1
    state.stamps = {slot: found for slot, found in state.stamps.items() if found[0].seq in numbers}
    return state


@pytest.mark.parametrize(
    ("numbers", "left"), [([], [1, 2, 3]), ([1, 3], [2, 3]), ([2, 3], [1, 2, 3]), ([1, 2, 3], [])]
)
def test_a_state_confirms_up_to_its_first_gap(sender, numbers, left):
    """The peer's ring also lists the other names, as if another sender had fired their likes."""
    confirmations = sender.user_events.confirmations

    confirmations.see_state(state_with(sender, numbers))

    assert list(confirmations.unconfirmed) == left


def test_only_our_own_digest_confirms(sender):
    confirmations = sender.user_events.confirmations
    own = sender.event_log.heads.digest
    (peer,) = {member.info.name for member in sender.members} - {sender.config.name}

    for other in (0, own ^ 1):
        confirmations.see_digest(peer, other)
    assert len(confirmations.unconfirmed) == 3

    confirmations.see_digest(peer, own)
    assert not confirmations.unconfirmed


@pytest.mark.parametrize(
    ("state", "left"),
    [("received", 1), ("failed", 1), ("running", 1), ("pending", 3), ("missed", 3)],
)
def test_a_receipt_confirms_only_an_event_that_has_arrived(sender, state, left):
    series, _ = sender.user_events.ordering.last_fired
    confirmations = sender.user_events.confirmations

    confirmations.see_receipt(
        ReceiptAnswer("peer", (series, 2, True), Receipt(ReceiptState(state)))
    )

    assert len(confirmations.unconfirmed) == left


def test_another_series_or_a_number_that_was_not_fired_confirms_nothing(sender):
    series, last = sender.user_events.ordering.last_fired
    confirmations = sender.user_events.confirmations

    confirmations.confirm(bytes(8), last)
    confirmations.confirm(series, last + 1)

    assert len(confirmations.unconfirmed) == 3
