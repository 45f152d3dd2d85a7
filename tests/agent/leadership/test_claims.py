"""Leadership claims in tags and files."""

import json
lazy from pathlib import Path

import pytest

from agent.leadership.record import ElectionRecord, load_record, save_record
from agent.model.tags import LEAD_TAG, LONGEST_TAG, MAX_SINCE, MAX_TERM, Claim
from gossip.errors import ConfigError


@pytest.mark.parametrize("claim", [Claim(0, 1), Claim(MAX_SINCE, MAX_TERM)])
@pytest.mark.parametrize("leads", [True, False])
def test_a_claim_round_trips_through_its_tag(claim: Claim, *, leads: bool) -> None:
    text = claim.tag(leads=leads)
    assert Claim.of({LEAD_TAG: text}) == (claim, leads)
    assert len(text) <= len(LONGEST_TAG)


@pytest.mark.parametrize(
    "text", ["", "1", "1.2", "1.2.2", "-1.2.1", "1.2.1 ", "٣.1.1", "1.2.1.1", "9" * 5000 + ".1.1"]
)
def test_a_malformed_tag_is_ignored(text: str) -> None:
    assert Claim.of({LEAD_TAG: text}) is None


def test_the_longer_line_ranks_first_then_the_newer_leader_then_the_node_id() -> None:
    ranks = [
        Claim(1, 2).rank("b", "x"),
        Claim(1, 1).rank("a", "x"),
        Claim(1, 1).rank("b", "x"),
        Claim(2, 9).rank("a", "x"),
    ]
    assert sorted(ranks) == ranks


@pytest.mark.parametrize("now", [-5.0, 0.0, 1e30])
def test_an_absurd_clock_still_gives_a_valid_tag(now: float) -> None:
    claim = Claim.first(now)
    assert Claim.of({LEAD_TAG: claim.tag(leads=True)}) == (claim, True)


def test_a_server_in_memory_or_with_a_clock_that_was_not_set_outranks_nobody() -> None:
    led_long, now = Claim.first(1.8e9), 1.9e9
    for doubtful in (
        Claim.first(now - 1e9, in_memory=True),
        Claim.first(0.0),
        Claim.first(86400.0),
    ):
        assert doubtful.doubtful
        assert led_long.rank("b", "b") < Claim.first(now).rank("b", "b") < doubtful.rank("a", "a")


def test_the_term_is_capped_at_its_maximum() -> None:
    assert Claim(1, MAX_TERM).succeeded() == Claim(1, MAX_TERM)


def test_a_record_is_read_as_it_was_written(tmp_path: Path) -> None:
    path = tmp_path / "new" / "leadership.json"
    assert load_record(path) is None
    for record in (ElectionRecord(Claim(5, 1)), ElectionRecord(Claim(5, 2), "zoë \udcff")):
        save_record(path, record)
        assert load_record(path) == record
    assert path.stat().st_mode & 0o777 == 0o600


GOOD = {"since": 1, "term": 1, "leader": ""}


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"[]",
        b"\xff",
        b"[" * 100_000,
        json.dumps(GOOD | {"since": -1}).encode(),
        json.dumps(GOOD | {"since": True}).encode(),
        json.dumps(GOOD | {"term": MAX_TERM + 1}).encode(),
        json.dumps(GOOD | {"term": "1"}).encode(),
        json.dumps(GOOD | {"leader": None}).encode(),
        b'{"since": 1, "term": 1}',
    ],
)
def test_a_damaged_record_is_rejected_with_advice(tmp_path: Path, data: bytes) -> None:
    path = tmp_path / "leadership.json"
    path.write_bytes(data)
    with pytest.raises(ConfigError, match=r"leadership\.json is damaged: .*Remove it and start"):
        load_record(path)


def test_a_record_that_cannot_be_read_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be read: Is a directory"):
        load_record(tmp_path)
