"""At Consul, a command that needs our agent says so, and fires nothing."""

import json

import pytest

from agent.cli import main
from agent.commands.event import NOT_OUR_AGENT
from simulations.local.wait import eventually
from tests.agent.commands.own_routes_cases import COMMANDS, SENTENCE

pytestmark = pytest.mark.interop


@pytest.fixture
async def consul(start_consul, monkeypatch, tmp_path):
    agent = await start_consul("web", log_level="err")  # nothing reads the log during a command
    monkeypatch.setenv("CONSUL_HTTP_ADDR", agent.url)
    monkeypatch.chdir(tmp_path)

    async def has_leader():
        return (await agent.call("GET", "/v1/status/leader")).json()

    await eventually(has_leader, within=30, what="a leader")
    return agent


@pytest.fixture
def gossip(capsys):
    def run(command):
        code = main(command.split())
        return code, *capsys.readouterr()

    return run


async def assert_nothing_was_fired(gossip):
    """Consul lists events in order, so any earlier one would precede this marker."""

    def names():
        _, out, _ = gossip("events -format=json")
        return [event["Name"] for event in json.loads(out)]

    def has_marker():
        return "marker" in names()

    assert (gossip("event marker"))[0] == 0
    await eventually(has_marker, within=10, what="the marker in the list")
    assert names() == ["marker"]


async def test_each_command_says_that_consul_lacks_its_route(consul, gossip, tmp_path):
    for command in COMMANDS:
        code, out, err = gossip(command)

        assert (code, out) == (1, ""), command
        assert err.partition(": ")[2] == f"the agent at {consul.url} {SENTENCE}\n", command
    assert not (tmp_path / "out.record").exists()
    await assert_nothing_was_fired(gossip)


@pytest.mark.usefixtures("consul")
async def test_selectors_that_consul_would_ignore_fire_nothing(gossip):
    for flags in (
        "-where=app=web",
        "-member=web",
        "-tag=app=web",
        "-retain",
        "-member=web -node=.",
    ):
        code, out, err = gossip(f"event {flags} deploy")

        assert (code, out) == (1, ""), flags
        assert err.endswith(f"{NOT_OUR_AGENT}\n"), flags
    await assert_nothing_was_fired(gossip)


async def test_a_query_reaches_no_member(consul, gossip):
    async def query_time():
        return (await consul.call("GET", "/v1/agent/self")).json()["Stats"]["serf_lan"][
            "query_time"
        ]

    before = await query_time()

    for flags in ("", "-where=app=web", "-member=web", "-node=web -tag=a=b -tag=c=d"):
        code, _, err = gossip(f"query {flags} load")

        assert code == 1, flags
        assert SENTENCE in err, flags
    assert await query_time() == before
