"""The example page of the manual, served from another origin than the agent's."""

import re

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as Server

from agent.config.parse import parse
from tests.support.agents import running
from tests.support.browser import expect, shows
from tests.support.pages import blocks, section

pytestmark = [pytest.mark.system, pytest.mark.asyncio(loop_scope="module")]

GUIDE = section("reference/http-api", "Fire from a web page")
READ = """async url => {
    try {
        const response = await fetch(url, {headers: {"X-Consul-Token": ""}});
        return [response.status, response.headers.has("X-Consul-Index")];
    } catch { return "refused"; }
}"""


@pytest.mark.parametrize("is_listed", [True, False])
async def test_the_page_of_the_guide_works_only_for_a_listed_site(browser, tmp_path, is_listed):
    (html,), (setting,) = blocks("html", GUIDE), blocks("hcl", GUIDE)
    assert len(html.splitlines()) == 10

    async def index(_request):
        text = html.replace("127.0.0.1:8500", f"127.0.0.1:{agent.port}")
        return web.Response(text=text, content_type="text/html")

    app = web.Application()
    app.router.add_get("/", index)
    async with Server(app, host="127.0.0.1") as site:
        origin = f"http://127.0.0.1:{site.port}"
        file = tmp_path / "origin.hcl"
        file.write_text(setting.replace("http://localhost:3000", origin) if is_listed else "")
        origins = parse(["-dev", f"-config-file={file}"]).http_config.allow_origins
        async with (
            running(http_config={"allow_origins": origins}) as agent,
            await browser.new_context() as context,
        ):
            page = await context.new_page()
            await page.goto(origin)
            if is_listed:
                await shows(page, "#log", "connected")
            else:
                await page.wait_for_function("stream.readyState === EventSource.CLOSED")
            await page.click("#fire")
            shown = r"^connected\nhi\n$" if is_listed else r"^TypeError: Failed to fetch\n$"
            await expect(page.locator("#log")).to_have_text(re.compile(shown))

            fired = (await agent.get("/v1/event/list")).json
            assert len(fired) == (1 if is_listed else 0)
            api = f"http://127.0.0.1:{agent.port}/v1"
            for path in ("event/list", "agent/members"):
                expected = [200, True] if is_listed else "refused"
                assert await page.evaluate(READ, f"{api}/{path}") == expected
            assert await page.evaluate(READ, f"{api}/agent/self") == "refused"


async def test_a_listed_page_can_use_the_cache_and_follow_a_redirect(browser):
    async def index(_request):
        return web.Response(text="<title>A site</title>", content_type="text/html")

    app = web.Application()
    app.router.add_get("/", index)
    async with Server(app, host="127.0.0.1") as site:
        origin = f"http://127.0.0.1:{site.port}"
        async with (
            running(http_config={"allow_origins": (origin,)}) as agent,
            await browser.new_context() as context,
        ):
            page = await context.new_page()
            api = f"http://127.0.0.1:{agent.port}/v1"
            await page.goto(f"{api}/agent/members")  # the cache keeps a response without an origin
            await page.goto(origin)

            async def fetch(path, **options):
                script = "([url, options]) => fetch(url, options).then(answer => answer.json())"
                return await page.evaluate(script, [f"{api}/{path}", options])

            assert len(await fetch("agent/members", cache="force-cache")) == 1
            assert await fetch("event/list", headers={"Cache-Control": "no-cache"}) == []
            assert (await fetch("event/fire/a//b", method="PUT"))["Name"] == "a/b"
            assert (await fetch("event/fire/a%2F%2Fb", method="PUT"))["Name"] == "a//b"
