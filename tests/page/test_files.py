"""The files of the page, without a browser."""

import gzip

import pytest

from agent.http.api.ui import FOLDER
from tests.support.agents import running

pytestmark = pytest.mark.slow


async def test_every_file_is_served_under_the_strict_policy():
    async with running() as agent:
        for path in FOLDER.iterdir():
            answer = await agent.get(f"/ui/{path.name}")
            lines = zip(answer.body.splitlines(), path.read_bytes().splitlines(), strict=True)
            for sent, stored in lines:
                is_comment = path.suffix == ".js" and stored.strip().startswith((b"//", b"/**"))
                assert sent == stored or (is_comment and not sent)
            assert answer.headers["content-security-policy"].startswith("default-src 'none';")
        assert (await agent.get("/ui?member=a")).headers["location"] == "ui/?member=a"


async def test_no_other_file_is_served():
    async with running() as agent:
        for name in ("nothing.js", "..%2F__init__.py", "..%2Fui%2Fmain.js", "%ff"):
            assert (await agent.get(f"/ui/{name}")).status == 404


async def test_the_page_can_be_blocked():
    async with running(http_config={"block_endpoints": ("/ui",)}) as agent:
        assert (await agent.get("/ui/")).status == 403


async def test_the_page_is_within_its_size_budget():
    async with running() as agent:
        answers = [await agent.get(f"/ui/{path.name}") for path in FOLDER.iterdir()]
    assert {answer.status for answer in answers} == {200}
    assert sum(len(gzip.compress(answer.body)) for answer in answers) < 69_000
