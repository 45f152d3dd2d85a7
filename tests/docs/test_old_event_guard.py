"""The guide's lines with which a handler refuses an old event."""

import os
import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from tests.support.pages import blocks, section


def dated(seconds_ago):
    moment = datetime.now(UTC) - timedelta(seconds=seconds_ago)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


@pytest.mark.parametrize(("age", "runs"), [(0, True), (400, False), (None, False)])
def test_the_guard_lets_only_a_recent_event_pass(age, runs):
    (guard,) = blocks("bash", section("guide/events", "Run a handler"))
    variables = {"GOSSIP_EVENT_FIRED_AT": "" if age is None else dated(age)}

    done = subprocess.run(
        ["/bin/sh", "-c", guard + "echo ran"],
        env=os.environ | variables,
        capture_output=True,
        text=True,
        check=False,
    )

    assert (done.stdout, done.returncode) == (("ran\n", 0) if runs else ("", 1))
