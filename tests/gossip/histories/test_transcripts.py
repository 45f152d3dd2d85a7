"""The transcripts in docs/transcripts/ show what the core does."""

import os
import re
import subprocess
import sys

import pytest

from gossip import __version__
from tests import ROOT
from tests.gossip.histories.transcripts import COMMAND, FOLDER, replay
from tests.support.pages import page

pytestmark = pytest.mark.slow

PATHS = sorted(FOLDER.glob("*.txt"))
MAX_LINES, MAX_COLUMNS = 36, 100
each_transcript = pytest.mark.parametrize("path", PATHS, ids=lambda path: path.stem)


@each_transcript
def test_a_transcript_is_what_the_core_does(path):
    stored = path.read_text("utf-8")

    assert replay(stored) == stored, (
        f"If the change is intended, run `{COMMAND}`, and check that the comments are still true."
    )


@each_transcript
def test_a_transcript_fits_one_screen_and_outlasts_a_release(path):
    text = path.read_text("utf-8")

    assert len(text.splitlines()) <= MAX_LINES
    assert max(map(len, text.splitlines())) <= MAX_COLUMNS
    assert __version__ not in text


def test_the_manual_links_each_transcript_and_names_the_command():
    linked = re.findall(r"\]\(transcripts/(.+?)\)", page("protocol"))

    assert sorted(linked) == [path.name for path in PATHS]
    assert len(linked) == 6
    assert f"`{COMMAND}`" in page("CONTRIBUTING")


def test_a_replay_keeps_comments_and_steps_and_replaces_the_rest():
    script = "# A comment.\n> pool a b\n\n> fire a x\n"

    replayed = replay(script + "   9.999  a stale line\n")

    assert replayed.startswith(script)
    assert 'a delivers "x"' in replayed
    assert "stale" not in replayed


@pytest.mark.parametrize("hash_seed", ["1", "2"])
def test_the_transcripts_do_not_depend_on_the_hash_seed(hash_seed):
    program = (
        f"import sys; from {replay.__module__} import replay\n"
        "for name in sys.argv[1:]: print(replay(open(name).read()), end='')"
    )

    output = subprocess.check_output(
        [sys.executable, "-c", program, *PATHS],
        cwd=ROOT,
        env=os.environ | {"PYTHONHASHSEED": hash_seed},
        text=True,
    )

    assert output == "".join(path.read_text("utf-8") for path in PATHS)
