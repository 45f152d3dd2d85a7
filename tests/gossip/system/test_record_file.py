"""The count in the header of a file that is always written whole."""

from typing import NamedTuple

import pytest

from gossip.system.record_file import WholeFile
from gossip.system.records import checked_line


class Note(NamedTuple):
    text: str


@pytest.mark.parametrize(
    ("header", "is_damaged"),
    [
        ({"records": 1}, False),
        ({}, False),  # as 0.5.0 wrote it
        ({"records": 2}, True),
        ({"records": None}, True),
        ({"records": "1"}, True),
        ({"records": [1]}, True),
    ],
    ids=str,
)
async def test_a_wrong_count_is_damage_but_loses_no_record(tmp_path, header, is_damaged):
    path = tmp_path / "notes"
    path.write_bytes(checked_line({"version": 1} | header) + checked_line({"text": "kept"}))
    records = []
    file = WholeFile(path, Note, records.copy)

    await file.load(records.append)
    loss = file.loss()
    await file.close()

    assert records == [Note("kept")]
    assert ("set aside as notes.damaged" in loss) is is_damaged
