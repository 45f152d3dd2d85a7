"""Types the commands of the README at the demo, and compares their output with the page."""

import re
import sys
from pathlib import Path

import pytest

from tests.docs.steps import STEP, another_agent_exported, take_step, type_in, work_in
from tests.support.pages import page
from tests.support.terminal import on_a_terminal

pytestmark = pytest.mark.timeout(200)

DEMO = ["gossip", "simulate", "agents", "--interactive", "--keep", ".run"]
"""What `make run` starts on a terminal."""


async def test_every_command(tmp_path, monkeypatch):
    work_in(tmp_path, monkeypatch)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    (tmp_path / ".venv").symlink_to(Path(sys.executable).parents[1])
    steps = [step[1:] for step in STEP.findall(page("README"))]
    make, events, (sixth_agent, _), join, *after_the_kill = steps
    assert make[0].startswith("make run")
    assert "Type `kill node5`" in page("README")
    (member,) = re.findall(r"(?s)```python\n(.*?)```", page("README"))
    assert len(member.splitlines()) <= 10
    (tmp_path / "member.py").write_text(member)

    async with another_agent_exported(monkeypatch), on_a_terminal(DEMO, tmp_path) as first:
        await first.shows("Or type a fault here")
        await take_step(*events)
        async with on_a_terminal(["sh", "-c", f"exec {sixth_agent}"], tmp_path) as third:
            await third.shows("gossip-agent running!")
            await take_step(*join)
            await first.type("kill node5", "killed node5")
            for commands, shown in after_the_kill:
                await take_step(commands, shown)
            printed = await type_in(".venv/bin/python member.py")
            assert {"node1 ALIVE", "new ALIVE", "app ALIVE"} <= set(printed.splitlines())
            await take_step("curl localhost:8500/v1/event/list", '"Payload":"djM="')  # v3
