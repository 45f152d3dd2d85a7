"""The files of the page, without a browser."""

import gzip

import pytest

from agent.http.api.ui import FOLDER
from tests.support.agents import running


@pytest.mark.slow
async def test_every_file_is_served_under_the_strict_policy():
    async with running() as agent:
        for path in FOLDER.iterdir():
            answer = await agent.get(f"/ui/{path.name}")
            assert answer.body == path.read_bytes()
            assert answer.headers["content-security-policy"].startswith("default-src 'none';")
        assert (await agent.get("/ui?member=a")).headers["location"] == "ui/?member=a"


async def test_no_other_file_is_served():
    async with running() as agent:
        for name in ("nothing.js", "..%2F__init__.py", "..%2Fui%2Fmain.js", "%ff"):
            assert (await agent.get(f"/ui/{name}")).status == 404


async def test_the_page_can_be_blocked():
    async with running(http_config={"block_endpoints": ("/ui",)}) as agent:
        assert (await agent.get("/ui/")).status == 403


def test_the_page_is_within_its_size_budget():
    assert sum(len(gzip.compress(path.read_bytes())) for path in FOLDER.iterdir()) < 60_000
