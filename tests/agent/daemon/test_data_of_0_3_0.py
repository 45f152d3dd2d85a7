"""The data directory of release 0.3.0 opens whole.

An agent of commit a24b55a wrote it, with the configuration beside it, and was killed. Its watch had
run for all `EVENTS`. Its event handler was running for ``interrupted``.
"""

import json
import shutil

import pytest

from gossip.serf.snapshot import Snapshot
from tests import ROOT
from tests.support.agent_process import started
from tests.support.agents import eventually

pytestmark = pytest.mark.slow

SAMPLE = ROOT / "tests/data/agent-0.3.0"
EVENTS = ["one", "two", "burst", "burst", "burst", "interrupted", "waiting"]
SOON_AFTER = """
import time
from gossip.system.machine import Machine
Machine.wall = lambda _self, start=time.monotonic(): 1_798_283_900 + time.monotonic() - start
"""
"""Sets the agent's clock to a time at which the events have not expired."""


def test_the_snapshot_opens():
    snapshot = Snapshot.replay((SAMPLE / "data/serf/local.snapshot").read_bytes())

    assert (set(snapshot.alive), set(snapshot.failed)) == ({"web", "server", "library"}, {"db"})
    assert (snapshot.event_clock, snapshot.query_clock, snapshot.skipped) == (8, 1, 0)


async def test_the_log_opens_and_handlers_resume_at_their_cursors(tmp_path, monkeypatch):
    # Without the snapshot, because the ports in it may now belong to other programs.
    shutil.copytree(SAMPLE, tmp_path, ignore=shutil.ignore_patterns("serf"), dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    argv = "-node=web", "-bind=127.0.0.1", "-data-dir=data", "-config-file=config.json"
    handled, watched = tmp_path / "handled", tmp_path / "watched"

    with started(*argv, before=SOON_AFTER) as agent:
        agent.until("Log data")
        entries = json.loads(agent.get("/v1/event/feed")[1])["Entries"]
        agent.get("/v1/event/fire/new", "PUT")
        await eventually(
            lambda: all(f.exists() and "new" in f.read_text() for f in (handled, watched))
        )

    assert [entry["Name"] for entry in entries] == EVENTS
    assert (entries[0]["Cursor"], entries[0]["Payload"]) == ("3674833654cd4280-1", "djE=")
    assert handled.read_text() == "waiting 1\nnew 0\n"
    runs = map(json.loads, watched.read_text().splitlines())
    assert [event["Name"] for run in runs for event in run] == ["new"]
