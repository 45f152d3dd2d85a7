"""A tags file that the agent may not write. This file is quick, because that tier runs without root."""

import os

import pytest

from tests.agent.pools.test_user_tags import change, stored
from tests.support.agents import running


@pytest.mark.parametrize("part", ["file", "folder"])
async def test_a_file_or_folder_without_write_permission_is_refused(tmp_path, part):
    file = tmp_path / "tags.json"
    file.write_text("{}")
    locked = file if part == "file" else file.parent
    locked.chmod(0o500)
    try:
        async with running(tags_file=str(file)) as one:
            answer = await change(one, app="web")
        if os.access(locked, os.W_OK):  # root
            assert stored(file) == {"app": "web"}
        else:
            assert (answer.status, stored(file)) == (500, {})
            assert "cannot be written: Permission denied" in answer.text
    finally:
        locked.chmod(0o700)
