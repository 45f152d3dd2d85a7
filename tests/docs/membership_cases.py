"""Types the commands of docs/guide/membership.md, and compares their output with the page."""

import pytest

from tests.docs.steps import another_agent_exported, take_steps_in_one_shell, work_in
from tests.support.pages import page

pytestmark = pytest.mark.timeout(200)


async def test_every_command(tmp_path, monkeypatch):
    work_in(tmp_path, monkeypatch)

    async with another_agent_exported(monkeypatch):
        await take_steps_in_one_shell(page("guide/membership"))
