"""The files that release 0.8.0 wrote about an unhealthy member still open."""

from agent.local.reporting.saved import SavedKey, restore, saved_keys
from agent.monitoring.incidents.incident import Ending, Kind
from agent.monitoring.incidents.stored import Stored
from agent.monitoring.notifications import stored
from tests import ROOT
from tests.support.agents import agent_config

FOLDER = ROOT / "tests/data/unhealthy-0.8.0"
KEY = "6b3457ef963b"
"""That of the check `disk`, which still fails. An earlier check has recovered, and db has failed."""


def test_the_reported_checks_open():
    restored = restore(agent_config("web-1", data_dir=str(FOLDER), report_checks=60.0))

    assert saved_keys(restored.troubles) == (SavedKey(KEY, ("disk",)),)


def test_the_history_opens_whole():
    history = Stored()

    history.read(FOLDER / "history.log")

    ended, lasting = (one for one, _ in history.entries.values() if one.kind is Kind.UNHEALTHY)
    assert (list(ended.members), ended.ending) == (["web-1"], Ending.RETURNED)
    assert (lasting.down, lasting.subject, lasting.end) == ({"web-1"}, KEY, None)
    assert (len(history.entries), history.damaged) == (4, [])


def test_the_waiting_messages_open(tmp_path):
    copy = tmp_path / "notifications.json"  # loading also tidies the folder
    copy.write_bytes((FOLDER / copy.name).read_bytes())

    (outbox,) = stored.load(copy).values()

    assert {(one.incident.kind, one.incident.ending) for one in outbox.waiting} == {
        (Kind.FAILED, None),
        (Kind.UNHEALTHY, Ending.RETURNED),
        (Kind.UNHEALTHY, None),
    }
