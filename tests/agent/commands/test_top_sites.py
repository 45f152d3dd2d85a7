"""The lines of a live ``gossip top`` about other datacenters."""

import asyncio
import json
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest

from agent.cli import main
from agent.commands.support.client import ApiError, Client, Response, refusal
from agent.commands.support.moments import local_moment
from agent.commands.top import source
from agent.commands.top.cells import width_of
from agent.commands.top.frames import screen
from agent.commands.top.model import Model
from agent.commands.top.site import Answer, Site, is_reachable, unread
from agent.commands.top.source import Source
from agent.monitoring.datacenters import Datacenter, Federation
from tests.support.agents import eventually
from tests.support.forwarding import join_wan, server, stats
from tests.support.invented import invented
from tests.support.pages import blocks, section
from tests.support.proxies import nginx
from tests.support.site_cases import EPOCH, READ, UNREAD, check
from tests.support.top import top


def client_that_gets(answer):
    def get(*_):
        if not answer["status"]:
            raise ApiError("timed out")
        if answer["status"] != 200:
            raise refusal(answer["status"], answer["body"].encode())
        return Response("agent", {}, answer["body"].encode().ljust(answer["size"]))

    return SimpleNamespace(get=get)


@pytest.mark.parametrize("case", READ, ids=lambda case: case["name"])
def test_the_rules_for_a_reachable_datacenter(case, monkeypatch):
    model, site = Model(), Site()
    for answer in case["answers"]:
        clock = SimpleNamespace(time=lambda at=answer["at"]: EPOCH + at)
        monkeypatch.setattr(source, "time", clock)
        reader = Source(client_that_gets(answer), wan=False)
        reader.site("west", site, answer["list"], lambda message: model.receive(*message))
    now = EPOCH + case["now"]
    text = case["text"].format(local_moment(datetime.fromtimestamp(EPOCH, UTC).isoformat()))
    assert (*site.summary(now), site.due(now)) == (case["tone"], text, case["due"])


@pytest.mark.parametrize("case", UNREAD, ids=lambda case: case["text"])
def test_the_rules_for_the_others(case):
    assert not is_reachable(case["datacenter"])
    assert unread(case["datacenter"]) == (case["tone"], case["text"])


async def model_with(*datacenters):
    model = Model()
    async with invented(server=True, bootstrap=True) as (agent, _):
        agent.monitor.survey.federation = lambda _rights: Federation(datacenters)
        reader = Source(Client(f"127.0.0.1:{agent.port}"), wan=False)
        for message in await asyncio.to_thread(list, reader.snapshot(compare=False)):
            model.receive(*message)
    return model


def fail(model, name, node):
    at = datetime.now(UTC).timestamp()
    model.receive("site", (model.sites[name], "critical", Answer.of([check(node)], 100, at)))


async def test_twenty_datacenters_fit_with_the_worst_first_and_names_as_text():
    model = await model_with(
        *(Datacenter(f"dc{n:02}", "alive") for n in range(19)),
        Datacenter("north", "alive", suspected=True),
        Datacenter("west", "lost"),
    )
    for number in range(2, 9):
        fail(model, f"dc{number:02}", "\x1b]0;title\x07")
    lines = [line.text for line in screen(model, 80, 24)]
    start = next(n for n, line in enumerate(lines) if line.startswith("Other datacenters: west"))
    assert [line.rstrip() for line in lines[start + 1 : start + 9]] == [
        "✕ west: lost",
        *(rf"✕ dc0{n}: 1 node failed: \x1b]0;title\x07" for n in range(2, 8)),
        "  and 14 more, with trouble in dc08, north",
    ]
    assert list(map(width_of, lines)) == [80] * 24


@pytest.mark.parametrize("height", range(20, 31))
async def test_other_datacenters_leave_room_for_members_and_keys(height):
    model = await model_with(*(Datacenter(f"dc{n}", "alive") for n in range(9)))
    (row,) = model.rows.values()
    model.rows = {f"web-{n}": row | {"Name": f"web-{n}"} for n in range(50)}
    critical = {
        "Node": "one",
        "Name": "disk",
        "ServiceName": "",
        "Maintenance": False,
        "Output": "",
    }
    model.overview |= {"Checks": [critical] * 3, "Warnings": ["word " * 20]}

    def members(lines):
        """Count the lines of the table and of the news below it."""
        heading = next(n for n, line in enumerate(lines) if "Status" in line.text)
        return len(lines[heading + 1 : -2])

    shown = screen(model, 80, height)
    model.overview["Datacenters"] = []
    assert "q quit" in shown[-1].text
    assert members(shown) >= min(members(screen(model, 80, height)) - 3, height // 3)


async def test_the_guide_shows_the_line_as_top_prints_it():
    model = await model_with(Datacenter("west", "alive"))
    fail(model, "west", "west-2")
    alive = Answer.of([check("west-1")], 100, datetime.now(UTC).timestamp())
    model.receive("site", (model.sites["west"], "passing", alive))
    (line,) = blocks("text", section("guide/datacenters", "Watch both"))
    assert line.strip().ljust(80) in [one.text for one in screen(model, 80, 24)]


async def test_a_datacenter_that_was_lost_starts_without_nodes():
    model = await model_with(Datacenter("west", "alive"))
    fail(model, "west", "web-1")
    reachable = model.overview
    model.receive("overview", reachable | {"Datacenters": [{"Name": "west", "State": "lost"}]})
    assert not model.sites
    model.receive("overview", reachable)
    assert model.sites == {"west": Site()}


async def test_only_a_live_screen_reads_another_datacenter(capsys):
    async with server("one", "dc1") as web, server("two", "dc2", bootstrap=True) as far:
        await join_wan(far, web)
        ink = {"CheckID": "ink", "Name": "ink", "Status": "critical"}
        node = {"Node": "printer", "Address": "10.2.0.9", "Check": ink}
        assert (await far.put("/v1/catalog/register", json.dumps(node).encode())).status == 200

        async def is_reachable_now():
            listed = (await web.get("/v1/agent/overview")).json["Datacenters"]
            return listed and is_reachable(listed[0])

        await eventually(is_reachable_now, within=60)
        sent = stats(web).get("sent", 0)
        for flags in ((), ("-format=json",)):
            await asyncio.to_thread(main, ["top", f"-http-addr=127.0.0.1:{web.port}", *flags])
        assert stats(web).get("sent", 0) == sent
        async with top(web) as (process, _, expect):
            await expect("dc2: 1 critical check on printer · 1 visible node alive")
            process.terminate()
    assert "printer" not in capsys.readouterr().out


@pytest.mark.system
async def test_a_proxy_that_drops_dc_never_shows_local_nodes(tmp_path):
    site = Site()
    async with server("one", "dc1", bootstrap=True) as web:
        dropping = f"location / {{ proxy_pass http://127.0.0.1:{web.port}$uri; }}"
        async with nginx(tmp_path, dropping) as address:
            reader = Source(Client(address), wan=False)
            await asyncio.to_thread(
                reader.site, "dc2", site, "critical", lambda message: Model().receive(*message)
            )
    assert site.answers["critical"].problem.startswith("The request has lost query parameters")
