"""The files of the page, without a browser."""

import gzip

import pytest

from agent.http.api.ui import FOLDER
from tests.support.agents import running

pytestmark = pytest.mark.slow


def lacks_only_a_comment(sent, stored):
    code = stored.strip()
    left_out = code.removeprefix(sent).strip()
    is_comment = not left_out or left_out.startswith((b"//", b"/*", b"*"))
    ends_in_a_string = any(sent.count(quote) % 2 for quote in (b'"', b"`"))
    return code.startswith(sent) and is_comment and not ends_in_a_string


async def test_every_file_is_served_under_the_strict_policy():
    async with running() as agent:
        for path in FOLDER.iterdir():
            answer = await agent.get(f"/ui/{path.name}")
            lines = zip(answer.body.splitlines(), path.read_bytes().splitlines(), strict=True)
            for sent, stored in lines:
                is_code = path.suffix in {".js", ".css"}
                assert sent == stored or (is_code and lacks_only_a_comment(sent, stored))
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
    assert sum(len(gzip.compress(answer.body)) for answer in answers) < 57_000
