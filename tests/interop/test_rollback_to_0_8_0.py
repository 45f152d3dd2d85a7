"""Release 0.8.0 still reports a dead member from the data directories of this release."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop import power_cut_story as story

pytestmark = pytest.mark.interop


def after_on(release, folder):
    """Run the second part of the story on the packages of a release's command."""
    program = Path(release[-2])
    if program.suffix == ".py":  # the launcher of an unpacked commit
        python, packages = sys.executable, program.parent.parent
    else:
        python, packages = program.resolve().with_name("python"), ""
    command = [python, "-P", story.__file__, folder]
    environment = os.environ | {"PYTHONPATH": str(packages)}
    return json.loads(subprocess.check_output(command, env=environment))


def test_a_member_that_is_awaited_since_a_power_cut_is_reported(release_0_8_0, tmp_path):
    assert story.play(story.before, tmp_path) == []

    assert after_on(release_0_8_0, tmp_path) == {"release": "0.8.0", "alarms": [["missing", "db"]]}
    assert story.play(story.after, tmp_path) == [["failed", "db"]]
