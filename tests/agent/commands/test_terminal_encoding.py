"""A command writes to a terminal in the encoding of its locale, and to a pipe in UTF-8."""

import os
import pty
import subprocess
import sys
from contextlib import suppress

import pytest

from tests import ROOT
from tests.agent.commands.fake_agent import member
from tests.support.prerequisites import require_program

pytestmark = pytest.mark.slow

LATIN_1 = {"LC_CTYPE": "latin"}


@pytest.fixture(scope="module")
def locales(tmp_path_factory):
    """A folder with the locale `latin`. Few machines have one in Latin-1, or the sources for it."""
    require_program("localedef")
    folder = tmp_path_factory.mktemp("locales")
    characters = "".join(f"<U{byte:04X}> \\x{byte:02x}\n" for byte in range(256))
    (folder / "map").write_text(f"<code_set_name> ISO-8859-1\nCHARMAP\n{characters}END CHARMAP\n")
    (folder / "source").write_text("LC_CTYPE\nEND LC_CTYPE\n")
    command = ["localedef", "--force", "--charmap=./map", "--inputfile=./source", "./latin"]
    # It exits with 1 for the categories that the source lacks.
    done = subprocess.run(command, cwd=folder, capture_output=True, check=False)
    assert (folder / "latin/LC_CTYPE").exists(), done.stderr
    return folder


@pytest.fixture
def members(fake, locales):
    fake.members = [member("wéb-配")]
    own = ("LC_", "LANG", "PYTHONUTF8", "PYTHONIOENCODING")
    environment = {name: value for name, value in os.environ.items() if not name.startswith(own)}
    environment |= {"CONSUL_HTTP_ADDR": fake.address, "LOCPATH": str(locales)}

    def run(variables, stdout):
        command = [sys.executable, "-m", "agent", "members"]
        return subprocess.run(
            command, cwd=ROOT, env=environment | variables, stdout=stdout, timeout=30, check=True
        ).stdout

    return run


@pytest.mark.parametrize(
    ("variables", "name"),
    [
        (LATIN_1, b"w\xe9b-\\u914d"),
        ({"LC_ALL": "C"}, "wéb-配".encode()),
        (LATIN_1 | {"PYTHONUTF8": "1"}, "wéb-配".encode()),
        (LATIN_1 | {"PYTHONIOENCODING": "ascii"}, b"w\\xe9b-\\u914d"),
    ],
)
def test_a_terminal_gets_the_encoding_of_its_locale(members, variables, name):
    screen, terminal = pty.openpty()
    with os.fdopen(screen, "rb", buffering=0) as output:
        with os.fdopen(terminal, "wb") as stdout:
            members(variables, stdout)
        shown = b""
        with suppress(OSError):  # Linux ends a closed terminal with an error
            while data := output.read(4096):
                shown += data

    assert name in shown


def test_a_pipe_gets_utf8(members):
    assert "wéb-配".encode() in members(LATIN_1, subprocess.PIPE)
