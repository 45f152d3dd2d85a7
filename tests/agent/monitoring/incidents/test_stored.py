"""The history's reader tells a later release's fields from damage."""

import json
from dataclasses import asdict

import pytest

from agent.monitoring.incidents.entry import Gap
from agent.monitoring.incidents.stored import HEADER, Stored, line

CHANGE = {
    "number": 7,
    "at": 5.0,
    "member": "db",
    "before": "suspect",
    "after": "failed",
    "incarnation": 1,
    "way": "gossip",
}
FAILED = {
    "id": "c3588ab390782653",
    "kind": "failed",
    "pool": "lan",
    "start": 10.0,
    "members": {"db": 10.0},
    "evidence": [CHANGE],
    "number": 1,
}


def unhealthy(**more):
    return {"kind": "left", "subject": json.dumps(FAILED | {"kind": "unhealthy"} | more)}


def read(folder, entry_line):
    path = folder / "history.log"
    path.write_bytes(HEADER + line("seen", 9.0) + entry_line + line("stopped", 11.0))
    history = Stored()
    history.read(path)
    return [asdict(entry) for entry, _ in history.entries.values()], history.damaged


@pytest.mark.parametrize(
    ("known", "later"),
    [
        (FAILED, FAILED | {"later": 1}),
        (FAILED, FAILED | {"evidence": [CHANGE | {"later": 1}]}),
        (unhealthy(), unhealthy(later=1)),
    ],
    ids=["entry", "evidence", "nested entry"],
)
def test_an_entry_with_an_unknown_field_is_kept(tmp_path, known, later):
    (expected,), _ = read(tmp_path, line("entry", known))

    assert read(tmp_path, line("entry", later)) == ([expected], [])


def test_a_damaged_field_name_is_still_a_gap(tmp_path):
    damaged = line("entry", FAILED).replace(b"members", b"membErs")

    assert read(tmp_path, damaged) == ([], [(9.0, 11.0)])


@pytest.mark.parametrize(
    "record",
    [
        ("entry", FAILED | {"number": None}),
        ("entry", FAILED | {"start": 1e30}),
        ("entry", FAILED | {"end": "x"}),
        ("entry", FAILED | {"pool": []}),
        ("entry", FAILED | {"members": 7}),
        ("entry", FAILED | {"id": "\ud800"}),
        ("entry", FAILED | {"evidence": [CHANGE | {"member": []}]}),
        ("entry", FAILED | {"kind": "not seen", "subject": "x"}),
        ("entry", FAILED | {"kind": "joined", "end": 10.0, "members": {"a": 10.0, "b": None}}),
        ("mark", ["deploy", 1e18, 1]),
        ("mark", [[], 10.0, 1]),
        ("mark", ["deploy", 10.0, 1, [7]]),
        ("horizon", []),
        ("horizon", [None, "new", 9.0]),
        ("horizon", [9.0, "new", 1e30]),
        ("seen", 10**400),
    ],
    ids=lambda record: record[0],
)
def test_a_record_that_cannot_be_used_is_a_gap(tmp_path, record):
    assert read(tmp_path, line(*record)) == ([], [(9.0, 11.0)])


@pytest.mark.parametrize(
    "odd",
    [
        {"start": 10},
        {"id": 7},
        {"id": "\udc80"},
        {"members": {"db": None}},
        {"evidence": [CHANGE | {"at": "x"}]},
        {"end": 1e30, "is_covered": True},
    ],
)
def test_an_odd_entry_that_can_be_served_is_kept(tmp_path, odd):
    entries, damaged = read(tmp_path, line("entry", FAILED | odd))

    assert (len(entries), damaged) == (1, [])


@pytest.mark.parametrize(
    ("end", "at", "expected"),
    [
        (10.0, -1e30, (9.0, Gap.DAMAGED)),
        (10.0, float("nan"), (9.0, Gap.DAMAGED)),
        (None, 1e30, (9.0, Gap.DAMAGED)),
        (10.0, 1e30, (1e30, Gap.STOPPED)),
    ],
)
def test_an_absurd_last_time_is_damage_if_a_listing_would_show_it(tmp_path, end, at, expected):
    path = tmp_path / "history.log"
    entry = line("entry", FAILED | {"end": end})
    path.write_bytes(HEADER + line("seen", 9.0) + entry + line("stopped", at))
    history = Stored()

    history.read(path)

    assert (history.seen, history.ending) == expected
