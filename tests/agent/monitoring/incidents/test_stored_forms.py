"""The files of 0.9.8 open whole, and the same content is now written in its plain form.

The samples hold `ENTRIES` and `INCIDENTS`, as the writers of 0.9.8 stored them.
"""

import json
import shutil
from dataclasses import asdict

from agent.monitoring.incidents.entry import LONE_START, Entry, Symptom
from agent.monitoring.incidents.incident import Ending, Incident, Kind
from agent.monitoring.incidents.stored import HEADER, Stored, entry_line, line
from agent.monitoring.notifications import stored
from gossip.swim.evidence import Change, State
from gossip.system.records import read_line
from tests import ROOT

FOLDER = ROOT / "tests/data/incidents-0.9.8"
AT = 1799100000.0
ANNOUNCED = ("10.5.0.3", 8301)
SENT_FROM = ("10.0.0.3", 8301)
STRAY = Change(2, 1.0, "db", State.SUSPECT, State.FAILED, announced=ANNOUNCED, sent_from=SENT_FROM)


def entry(number, kind, **fields):
    return Entry(f"{number:016x}", kind, "lan", AT, number=number, **fields)


def incident(number, kind, end=None, ending=None):
    texts = "The text", "The reason.", "The next step.", "The news."
    return Incident(f"{number:016x}", kind, "lan", ("web",), AT, end, *texts, ending)


ENTRIES = [
    entry(1, Kind.IMPAIRED, end=AT + 9, members={"web": AT}, subject=Symptom.DETOUR),
    entry(2, Kind.PARTITION, subject=LONE_START),
    entry(3, Kind.UNHEALTHY, members={"web": AT}, down={"web"}, subject="6b3457ef963b"),
    entry(4, Kind.FAILED, members={"db": AT}, down={"db"}, evidence=[STRAY]),
    entry(5, Kind.RESTARTED, end=AT + 1, members={"a": AT, "b": AT + 1}, away={"b": 12.5}),
]
INCIDENTS = [
    incident(1, Kind.FAILED),
    incident(2, Kind.UNHEALTHY),
    incident(2, Kind.UNHEALTHY, AT + 9, Ending.RETURNED),
]


def assert_history_is_whole(path):
    history = Stored()
    history.read(path)
    assert [asdict(one) for one, _ in history.entries.values()] == list(map(asdict, ENTRIES))
    assert history.damaged == []


def load_notifications(folder):
    path = shutil.copy(FOLDER / "notifications.json", folder)  # loading also tidies the folder
    return stored.load(folder / path)


def test_the_history_of_0_9_8_opens_whole():
    assert_history_is_whole(FOLDER / "history.log")


def test_entries_are_written_in_their_plain_form(tmp_path):
    lines = list(map(entry_line, ENTRIES))
    path = tmp_path / "history.log"
    path.write_bytes(b"".join([HEADER, *lines, line("stopped", AT + 60)]))

    assert_history_is_whole(path)
    impaired, lockout, unhealthy, failed, restarted = (read_line(one[:-1])[1] for one in lines)
    assert (impaired["kind"], unhealthy["kind"]) == ("impaired", "unhealthy")
    assert "members" not in lockout
    assert failed["evidence"][0]["sent_from"] == list(SENT_FROM)
    assert restarted["away"] == {"b": 12.5}


def test_the_notifications_of_0_9_8_open_whole(tmp_path):
    (outbox,) = load_notifications(tmp_path).values()

    assert [one.incident for one in outbox.waiting] == INCIDENTS
    assert list(outbox.delivered) == [b"8 bytes."]
    assert outbox.numbers == {b"position": 3}


def test_all_waiting_messages_are_written_to_one_list(tmp_path):
    path = tmp_path / "saved.json"

    stored.save(path, load_notifications(tmp_path))

    (written,) = json.loads(path.read_text())["Outboxes"].values()
    assert written.keys() == {"Waiting", "Delivered", "Numbers"}
    (outbox,) = stored.load(path).values()
    assert [one.incident for one in outbox.waiting] == INCIDENTS
