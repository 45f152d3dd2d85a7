"""Runs the how-tos of the documentation, command by command, and the scripts beside them."""

from pathlib import Path

import pytest

from tests.docs.howtos import HowTo, consul, events, fleet, monitor
from tests.support.howto import LIMIT, follow
from tests.support.pages import blocks, section
from tests.support.prerequisites import require

HOW_TOS = [one for subject in (fleet, events, monitor, consul) for one in subject.HOW_TOS]


@pytest.mark.system
@pytest.mark.timeout(LIMIT + 20)
@pytest.mark.parametrize("how_to", HOW_TOS, ids=lambda how_to: f"{how_to.section} {how_to.number}")
async def test_a_how_to_does_what_it_says(how_to: HowTo, tmp_path: Path) -> None:
    folders = [str(Path(require(peer)).parent) for peer in how_to.peers]
    commands = how_to.script or blocks("sh", section(how_to.page, how_to.section))[how_to.number]
    if how_to.follows:
        lines = enumerate(commands.splitlines())
        # Errors go there too: a follower reports the agent's end, after the script's last line.
        commands = "".join(f"{{ {line}\n}} &>followed-{number} &\n" for number, line in lines)
    commands = how_to.before + commands + how_to.after
    await follow(commands, how_to.shows, tmp_path, folders)
