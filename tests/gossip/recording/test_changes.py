"""The stored form of a change of status, and what is hidden in it."""

from dataclasses import fields

from gossip.recording.anonymous import Anonymizer
from gossip.recording.changes import read_change, store_change
from gossip.recording.cleaning import Cleaner
from gossip.recording.format import packer, unpack_all
from gossip.swim.evidence import Change, Probe, State, Tcp, Way

FULL = Change(
    7, 12.5, "hidden-db", State.SUSPECT, State.FAILED, incarnation=3,
    accusers=("hidden-a", "hidden-b"), source="10.9.8.7", way=Way.TIMEOUT,
    probe=Probe(1.0, Tcp.SILENT, relays=("hidden-c",), nacks=("hidden-d",)),
    score=2, stalled=0.5, lasted=4.0, declared_by="hidden-e", heard=True, accused=("hidden-f",),
    mistakes=4, early=True, announced=("10.9.8.6", 8301), sent_from=("fd00::98", 7), planned=True,
)  # fmt: skip


def stored_step(stored):
    """Return a step with this change, as it comes out of the recorder's memory."""
    (step,) = unpack_all(packer()(("handle_timeout", 0, (1.0,), [("change", stored)])))
    return step


def change_in(step):
    ((_, stored),) = step[3]
    return read_change(stored)


def test_every_field_is_stored_and_read():
    stored = store_change(FULL)

    assert list(stored) == [field.name for field in fields(Change)]
    assert list(stored["probe"]) == [field.name for field in fields(Probe)]
    assert change_in(stored_step(stored)) == FULL


def test_an_omitted_field_has_the_meaning_that_it_had_in_format_4():
    stored = {"number": 1, "at": 2.0, "member": "db", "before": "none", "after": "alive"}

    change = read_change(stored | {"of_a_later_release": 1})

    assert change.way is Way.GOSSIP
    assert {field.name for field in fields(change) if getattr(change, field.name)} == {
        *stored,
        "way",
    }


def test_an_anonymous_change_keeps_its_evidence_and_no_name_or_address():
    step = Anonymizer().step(stored_step(store_change(FULL)))

    change = change_in(step)
    assert [text for text in ("hidden", "10.9.8", "fd00") if text in repr(step)] == []
    assert (change.after, change.way, change.probe.tcp) == (State.FAILED, Way.TIMEOUT, Tcp.SILENT)
    assert len({change.member, *change.accusers, *change.probe.relays}) == 4
    assert change.announced[1] == 8301


def test_bytes_in_a_change_count_as_a_payload():
    stored = store_change(FULL) | {"novel": b"confidential"}

    step = Cleaner(payloads=False).step(stored_step(stored))

    assert "confidential" not in repr(step)
    assert change_in(step) == FULL
