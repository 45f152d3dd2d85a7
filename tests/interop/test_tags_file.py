"""HashiCorp's Serf and our agent read each other's ``tags_file``."""

import pytest

from tests.support.agents import running

pytestmark = pytest.mark.interop

TAGS = {"role": "web", "site": "Zürich \U0001f3d4", "odd": '<a href="b">&\\', "empty": ""}


async def test_we_read_the_file_that_serf_wrote(start_serf, tmp_path, caplog):
    file = tmp_path / "tags.json"
    serf = await start_serf("go", arguments=[f"-tags-file={file}"])
    await serf.rpc.tags(TAGS)

    async with running(tags_file=str(file)) as one:
        assert one.agent.cluster.local_member().tags.items() >= TAGS.items()
    assert "tags_file" not in caplog.text


@pytest.mark.parametrize("deleted", [[], ["site", "odd", "empty"]])
async def test_serf_reads_the_file_that_we_wrote(start_serf, tmp_path, deleted):
    file = tmp_path / "tags.json"
    async with running(tags_file=str(file)) as one:
        await one.agent.change_tags(TAGS, [])
        await one.agent.change_tags({}, deleted)

    serf = await start_serf("go", arguments=[f"-tags-file={file}"])

    [member] = await serf.rpc.members()
    assert member["Tags"] == {name: TAGS[name] for name in TAGS if name not in deleted}
