"""The history's reader tells a later release's fields from damage."""

import json
from dataclasses import asdict

import pytest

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
