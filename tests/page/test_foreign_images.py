"""Another site's page makes the browser load the agent's writing GETs."""

import logging
import re

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as Server

from agent.config.blocks import Ports
from tests.support.agents import eventually, running
from tests.support.browser import chromium
from tests.support.prerequisites import require_ipv6

pytestmark = pytest.mark.system

SITE = "127.0.0.2"
REACHABLE = [SITE, "localhost", "localhost.", "127.0.0.1", "::1", "::ffff:7f00:1"]
SPELLINGS = [
    "localhost",
    "LocalHost",
    "localhost.",
    "127.0.0.1",
    "127.0.0.1.",
    "127.1",
    "0x7f.1",
    "2130706433",
    "[::1]",
    "[0:0:0:0:0:0:0:1]",
    "[::ffff:7f00:1]",
    "[::ffff:127.0.0.1]",
    "[0:0:0:0:0:ffff:7f00:1]",
]
"""The ways in which a page can name an agent on loopback."""


IMAGE = '<img src="URL">'
SPECULATION = '<script type="speculationrules">{"%s": [{"urls": ["URL"]}]}</script>'


@pytest.mark.promise("The pages of other sites change nothing, on any port.")
@pytest.mark.parametrize(
    ("element", "hosts"),
    [
        (IMAGE, SPELLINGS),
        (SPECULATION % "prefetch", ["127.0.0.1"]),
        (SPECULATION % "prerender", ["127.0.0.1"]),
    ],
    ids=["images", "prefetch", "prerender"],
)
async def test_no_spelling_of_loopback_lets_a_page_remove_a_service(element, hosts, caplog, ports):
    require_ipv6()
    caplog.set_level(logging.DEBUG, "agent.http")
    services = {f"shop-{number}": host for number, host in enumerate(hosts)}

    async def index(_request):
        elements = (
            element.replace("URL", f"http://{host}:{agent.port}/v1/agent/service/deregister/{name}")
            for name, host in services.items()
        )
        return web.Response(text="".join(elements), content_type="text/html")

    def statuses():
        return dict(re.findall(r"deregister/(shop-\d+) from=\S+ status=(\d+)", caplog.text))

    app = web.Application()
    app.router.add_get("/", index)
    async with (
        Server(app, host=SITE) as site,
        running(client_addr="127.0.0.1 ::1", ports=Ports(http=ports.take(), serf_lan=0)) as agent,
        chromium(*REACHABLE) as browser,
    ):
        for name in services:
            await agent.put("/v1/agent/service/register", b'{"Name": "%s"}' % name.encode())
        page = await browser.new_page()

        await page.goto(f"http://{SITE}:{site.port}/")
        await eventually(lambda: len(statuses()) == len(services))

        assert set((await agent.get("/v1/agent/services")).json) == set(services)
        assert statuses() == dict.fromkeys(services, "403")
