"""``gossip history``, and the whole path on real agents."""

import asyncio
import json
import re

import pytest

from agent.cli import main
from agent.commands.support.client import ApiError, Client
from agent.commands.support.moments import length_of
from agent.config.schema import Ports
from agent.monitoring.incidents import grouping
from gossip.swim.evidence import Tcp
from tests.support.agents import eventually, running
from tests.support.invented import invented
from tests.support.own_network import run_in_own_network


@pytest.mark.system
@pytest.mark.timeout(450)
def test_a_kill_a_partition_and_a_restart_on_real_agents():
    run_in_own_network("router", "tests/agent/monitoring/incidents/history_cases.py", within=420)


async def test_names_stay_text_and_a_wrong_duration_is_explained(capsys):
    async with invented("a\x1b[2J\nb") as (agent, _):
        await agent.monitor.incidents.start()
        argv = ["history", f"-http-addr=127.0.0.1:{agent.port}"]
        assert await asyncio.to_thread(main, [*argv, "-since=7d"]) == 0
        assert re.search(r"\d +0 s +joined +a\\x1b\[2J\\nb joined\n", capsys.readouterr().out)
        assert await asyncio.to_thread(main, [*argv, "-since=week"]) == 1
        assert "such as 90m, 12h or 7d" in capsys.readouterr().err


@pytest.fixture
def history(capsys):
    """Runs the command, which must succeed, and returns its output."""

    async def run(agent, *flags):
        argv = ["history", f"-http-addr=127.0.0.1:{agent.port}", *flags]
        assert await asyncio.to_thread(main, argv) == 0
        return capsys.readouterr()

    return run


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("onr", 'did you mean "one"?'),
        ("One", 'did you mean "one"?'),
        ("web", "`gossip members` lists them"),
    ],
)
async def test_an_unknown_member_gets_a_warning_and_nothing_else(history, name, advice):
    async with invented("web.example.org") as (agent, _):
        await agent.monitor.incidents.start()
        out, err = await history(agent, f"-member={name}")
        as_json = await history(agent, f"-member={name}", "-format=json")

    assert err == f'Warning: as far as this agent shows, there is no member "{name}"; {advice}\n'
    assert re.fullmatch(r".* begins +this agent has no record of the time before\n", out)
    assert "Entries" in json.loads(as_json.out + as_json.err)


async def test_a_suggested_name_stays_text(history):
    async with invented("web-server\x1b[2J") as (agent, _):
        await agent.monitor.incidents.start()
        _, err = await history(agent, "-member=web-server")

    assert "did you mean" in err
    assert "\x1b" not in err


@pytest.mark.parametrize("name", ["one", "one.dc1"])
async def test_a_quiet_member_of_either_pool_gets_no_warning(history, name):
    ports = Ports(serf_lan=0, serf_wan=0, server=0, http=0)
    async with running(server=True, bootstrap=True, ports=ports) as agent:
        await agent.monitor.incidents.start()

        assert "Warning" not in (await history(agent, f"-member={name}")).err


async def test_a_pruned_member_gets_no_warning_even_for_a_quiet_period(history):
    async with invented("gone") as (agent, others):
        await agent.monitor.incidents.start()
        others.fail("gone")
        await agent.put("/v1/agent/force-leave/gone?prune")
        assert [one["Name"] for one in (await agent.get("/v1/agent/members")).json] == ["one"]

        whole = await history(agent, "-member=gone")
        quiet = await history(agent, "-member=gone", "-since=1ms")

    assert "gone joined" in whole.out
    assert "gone joined" not in quiet.out
    assert "Warning" not in whole.err + quiet.err


@pytest.mark.parametrize("status", [0, 403])
@pytest.mark.parametrize(
    "lookup",
    [
        ("/v1/agent/members", None),
        ("/v1/agent/members", {"wan": "1"}),
        ("/v1/agent/history", {"member": "onr", "since": "30d"}),
    ],
)
async def test_a_failed_lookup_gives_no_warning(history, monkeypatch, lookup, status):
    get = Client.get

    def failing(client, path, query=None, **options):
        if (path, query) == lookup:
            raise ApiError("no answer", status=status)
        return get(client, path, query, **options)

    monkeypatch.setattr(Client, "get", failing)
    async with invented() as (agent, _):
        await agent.monitor.incidents.start()

        assert (await history(agent, "-member=onr")).err == ""


@pytest.mark.parametrize(
    ("end", "text"),
    [("01T00:00:26", "26 s"), ("01T00:04:10", "4 m 10 s"), ("03T05:00:00", "2 d 5 h")],
)
def test_a_length_has_two_units_at_most(end, text):
    assert length_of({"Start": "2026-01-01T00:00:00Z", "End": f"2026-01-{end}Z"}) == text


async def test_a_group_lists_its_members_with_their_own_causes(history, monkeypatch):
    monkeypatch.setattr(grouping, "SETTLING", 0)
    names = [f"w{number:02}" for number in range(12)]
    async with invented(*names) as (agent, others):
        await agent.monitor.incidents.start()
        others.fail(*names[:-1], tcp=Tcp.REFUSED)
        others.fail("w11", tcp=Tcp.SILENT)
        await eventually(agent.monitor.incidents.current)
        others.join("w00")
        whole = (await history(agent)).out
        one = (await history(agent, "-member=w11")).out

    assert re.search(r" \d+ s +- w00: its process ended\n.* ongoing +- w01: its process", whole)
    assert whole.endswith("- and 2 more; -member shows each\n")
    assert re.findall(r"- w.*", one) == ["- w11: its process did not run, or far too slowly"]
