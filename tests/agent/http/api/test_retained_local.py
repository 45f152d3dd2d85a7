"""An application reads the retained events for its agent, and waits for the next."""

import asyncio
from base64 import b64decode
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from agent.http.api import retained
from agent.http.api.retained_state import retained_state
from agent.pools.seeds import Seeds
from gossip.retained import retained_events
from gossip.retained.spreading import Spreading
from tests.support.agents import eventually, running
from tests.support.firing import fire
from tests.support.forwarding import two_datacenters
from tests.support.handlers import handling

pytestmark = pytest.mark.slow

ALL = "/v1/event/retained?"
LOCAL = "/v1/event/retained?local"
WEB = b'{"Name": "web", "Tags": ["blue"]}'


def payloads(answer):
    return [b64decode(event["Payload"]).decode() for event in answer.json["Events"]]


def waiting(one):
    return retained_state(one.agent.cluster.internals.retained_events).waiting


@asynccontextmanager
async def reading(one, target, *, count=1, at=None):
    """Yield the results to come of blocking queries, once they wait `at` an agent."""
    index = (await one.get(target)).index
    blocked = f"{target}&index={index}"
    readers = asyncio.gather(*(one.ask("GET", blocked, seconds=60) for _ in range(count)))
    try:
        await eventually(lambda: waiting(at or one) == count)
        yield readers
    finally:
        readers.cancel()
        await asyncio.gather(readers, return_exceptions=True)


async def test_a_read_of_one_name_applies_only_its_selectors(monkeypatch):
    async with running() as one:
        for name in "abc":
            await fire(one, f"{name}?retain", name.encode())
        looks = Mock(wraps=retained_events.selects)
        monkeypatch.setattr(retained_events, "selects", looks)

        assert payloads(await one.get(f"{LOCAL}&name=b")) == ["b"]
        assert [call.args[0].name for call in looks.call_args_list] == ["b"]


async def test_a_misspelled_local_gets_a_warning():
    async with running() as one:
        assert '"locl"' in (await one.get(f"{ALL}locl")).headers["x-gossip-warning"]
        assert "x-gossip-warning" not in (await one.get(f"{LOCAL}&name=a&wait=1s")).headers


async def test_the_last_local_event_is_the_one_that_a_handler_runs(tmp_path, monkeypatch):
    monkeypatch.setattr(retained_events, "SETTLE", 0)
    ours = ["member=one", "node=^on", "member-tag=app=^w", "service=web&tag=blue", "where=app=web"]
    others = ["member=on", "node=two", "member-tag=app=^d", "service=web&tag=red", "where=app=db"]
    async with running(tags={"app": "web"}) as one:
        await one.put("/v1/agent/service/register", WEB)
        for selector in ours + others:
            await fire(one, f"color?retain&{selector}", selector.encode())
        async with handling(
            one, f"latest:color=cat >{tmp_path}/new; mv {tmp_path}/new {tmp_path}/ran"
        ):
            await eventually((tmp_path / "ran").exists)

        assert payloads(await one.get(LOCAL)) == ours
        assert (tmp_path / "ran").read_text() == f"{ours[-1]}\n"
        assert payloads(await one.get(f"{LOCAL}=false&pretty")) == ours + others


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("method", "target", "body", "expected"),
    [
        ("PUT", "event/fire/color?retain&member=one", b"new", ["old", "new"]),
        ("PUT", "event/fire/color?retain", b"new", ["new"]),
        ("DELETE", "event/retained/color", None, []),
        ("PUT", "agent/tags", b'{"Tags": {"app": "web"}}', ["by tag", "old"]),
        ("PUT", "agent/service/register", WEB, ["by service", "old"]),
    ],
)
async def test_a_reader_wakes_at_once_when_its_answer_changes(method, target, body, expected):
    clock = asyncio.get_running_loop().time
    async with running() as one:
        await fire(one, "color?retain&where=app=web", b"by tag")
        await fire(one, "color?retain&service=web", b"by service")
        await fire(one, "color?retain", b"old")
        async with reading(one, f"{LOCAL}&name=color") as readers:
            assert (await one.ask(method, f"/v1/{target}", body=body)).status == 200
            changed_at = clock()
            (answer,) = await readers

            assert clock() - changed_at < 0.1
        assert payloads(answer) == expected


@pytest.mark.virtual_time
async def test_other_changes_leave_a_reader_waiting():
    async with running() as one:
        await fire(one, "color?retain", b"blue")
        followers = one.agent.cluster.internals.retained_events.followers
        own = list(followers)
        async with reading(one, f"{LOCAL}&name=color") as readers:
            await fire(one, "color", b"not retained")
            await fire(one, "size?retain", b"other name")
            await fire(one, "color?retain&where=app=db", b"other members")
            await one.agent.cluster.set_tags({"app": "web"})
            await one.put("/v1/agent/service/register", WEB)

            assert (await asyncio.wait([readers], timeout=5))[1] == {readers}

        await eventually(lambda: followers == own)


async def test_after_a_restart_the_index_is_equal_only_if_the_answer_is(tmp_path):
    async def index(app, *, fires=False):
        async with running(data_dir=str(tmp_path), tags={"app": app}) as one:
            if fires:
                await fire(one, "color?retain&where=app=web", b"blue")
            return (await one.get(f"{LOCAL}&index=1")).index

    assert await index("web", fires=True) == await index("web") != await index("db")


@pytest.mark.virtual_time
async def test_a_new_agent_gives_no_empty_list_before_it_has_the_table(monkeypatch):
    compare, may_fetch = Spreading.compare_with, asyncio.Event()

    async def compare_late(*args):
        await may_fetch.wait()
        return await compare(*args)

    async with running("old") as old, running("new", retry_join=(old.gossip,)) as new:
        await fire(old, "color?retain", b"blue")
        monkeypatch.setattr(Spreading, "compare_with", compare_late)
        reader = asyncio.create_task(new.ask("GET", f"{LOCAL}&index=1", seconds=60))
        unjoined, unfiltered = await new.get(LOCAL), await new.get(ALL)
        await new.agent.join_configured()
        unfetched = await new.get(LOCAL)
        may_fetch.set()

        assert (unjoined.status, "not joined" in unjoined.text) == (503, True)
        assert (unfetched.status, "yet to fetch" in unfetched.text) == (503, True)
        assert (unfiltered.status, unfiltered.json["Complete"]) == (200, False)
        assert payloads(await reader) == ["blue"]


async def test_no_turn_of_the_loop_during_a_join_gives_an_empty_list():
    async with running("old") as old, running("new", retry_join=(old.gossip,)) as new:
        await fire(old, "color?retain", b"blue")
        joining = asyncio.create_task(new.agent.join_configured())
        while new.agent.seeds.is_joining:  # noqa: ASYNC110 - the first turn after the join matters
            await asyncio.sleep(0)

        assert await retained.doubt_of(new.agent, 0) == ""
        assert new.agent.cluster.internals.retained_events.table.events()
        await joining


@pytest.mark.virtual_time
async def test_a_reader_wakes_when_its_list_becomes_complete(monkeypatch):
    async with running() as one:
        await fire(one, "color?retain", b"blue")
        monkeypatch.setattr(Seeds, "is_joining", True)
        assert not (await one.get(LOCAL)).json["Complete"]
        async with reading(one, LOCAL) as readers:
            monkeypatch.undo()

            assert (await readers)[0].json["Complete"]


async def test_readers_share_one_answer_and_cost_an_ordinary_event_nothing(one, monkeypatch):
    looks, renderings = Mock(wraps=retained.shared_json), Mock(wraps=retained.render_retained)
    async with reading(one, LOCAL, count=20) as readers:
        monkeypatch.setattr(retained, "shared_json", looks)
        monkeypatch.setattr(retained, "render_retained", renderings)
        await fire(one, "color", b"red")
        assert looks.call_count == 0
        await fire(one, "color?retain", b"blue")

        assert [payloads(answer) for answer in await readers] == [["blue"]] * 20
        assert renderings.call_count == 1


async def test_another_datacenter_blocks_but_has_no_local_list():
    async with two_datacenters() as (client, _, two, _):
        async with reading(client, f"{ALL}dc=dc2", at=two) as readers:
            await fire(two, "color?retain", b"blue")

            assert payloads((await readers)[0]) == ["blue"]
        assert (await client.get(f"{LOCAL}&dc=dc2")).status == 400


@pytest.mark.parametrize("query", ["local=web", "index=x", "wait=soon"])
async def test_a_bad_value_is_refused(one, query):
    answer = await one.get(ALL + query)

    assert (answer.status, query.partition("=")[0] in answer.text) == (400, True)
