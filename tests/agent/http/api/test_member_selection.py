"""The reads that select members: the list, the readiness probe and Prometheus's targets."""

import asyncio
import json
import socket
from unittest.mock import patch

import pytest

from agent.config.blocks import HttpConfig
from agent.config.http_tokens import HttpToken
from agent.daemon.reload import take_over
from agent.delivery.selectors import Selector
from tests.agent.acl.test_own_tokens import reload, remote
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, server
from tests.support.invented import invented

pytestmark = pytest.mark.slow

MEMBERS, READY, TARGETS = "/v1/agent/members?", "/v1/agent/ready?", "/v1/agent/targets?port=9100&"
SELECTING = (MEMBERS, READY, TARGETS)
WARNING = "x-gossip-warning"
SECRET = "5f0c7a52-9a1e-4d6b-8c3f-0123456789ab"
WEB_ONLY = HttpToken("web", "secret-of-the-web-reader", 'node "web" { policy = "read" }')


@pytest.fixture
async def pool():
    async with invented() as (one, others):
        others.join("web-1", "web-10", tags={"app": "web", "dc": "east"})
        others.join("db", tags={"app": "db"})
        yield one, others


def change(one, how, *names, **options):
    """Change the invented members, and send a packet so that the driver notices it."""
    how(*names, **options)
    with socket.socket(type=socket.SOCK_DGRAM) as sender:
        sender.sendto(b"?", one.agent.cluster.local_address)


async def listed(one, query):
    return sorted(member["Name"] for member in (await one.get(MEMBERS + query)).json)


async def targets(one, query=""):
    groups = (await one.get(TARGETS + query)).json
    return {group["labels"]["__meta_gossip_name"]: group for group in groups}


async def waiting(one, request, count=1):
    """Start a request, and return its task once it waits."""
    task = asyncio.ensure_future(request)
    await eventually(lambda: task.done() or member_waiters(one) >= count)
    return task


def member_waiters(one):
    """Count the tasks that wait in the readiness probe."""

    def is_probe(coroutine):
        while coroutine is not None:
            if getattr(coroutine, "__name__", "") == "ready_with_members":
                return True
            coroutine = getattr(coroutine, "cr_await", None)
        return False

    return sum(is_probe(task.get_coro()) for task in asyncio.all_tasks())


async def test_the_list_and_the_targets_obey_selectors_at_one_index(pool):
    one, _ = pool
    for query, names in {
        "": ["db", "one", "web-1", "web-10"],
        "where=app=web": ["web-1", "web-10"],
        "where=app=db": ["db"],
        "where=app=we": [],
        "where=app=db&where=dc=east": [],
        "member=web-1": ["web-1"],
        "member=web-1&member=db": ["db", "web-1"],
        "member=web-1&member=db&where=app=web": ["web-1"],
    }.items():
        assert await listed(one, query) == sorted(await targets(one, query)) == names, query
        assert WARNING not in (await one.get(MEMBERS + query)).headers


@pytest.mark.parametrize("path", SELECTING)
async def test_a_bad_selector_is_refused_without_a_stray_token(one, path):
    for query in ("where=", "where=app", "where=app=", "where=a=1&where=a=2", "member=a&member="):
        answer = await one.get(path + query)
        assert (answer.status, answer.text[:8]) == (400, "Invalid "), query
    answer = await one.get(f"{path}where=app?token={SECRET}&where=app?token=2")
    assert (answer.status, SECRET in answer.text) == (400, False)


@pytest.mark.parametrize("path", [*SELECTING, READY + "at-least=1&", "/v1/event/feed?"])
async def test_unknown_parameters_are_named_but_not_those_of_consuls_clients(one, path):
    answer = await one.get(f"{path}status=failed&_=123&{SECRET}&token%3D{SECRET}&%0D%0A%FF")
    assert answer.status == 200
    assert answer.headers[WARNING] == (
        r'Unknown parameters were ignored: "status", "_", "<hidden>", "token", "\r\n\udcff".'
    )
    of_clients = (
        "dc=dc1&stale&index=0&wait=1ms&hash=&token=x&near=_agent&node-meta=a:b&relay-factor=1&ns="
        "&partition=&peer=&filter=&local-only=true&connect=true&cached&merge-central-config&global"
        "&sameness-group=a&max_stale=1s&pretty"
    )
    answer = await one.get(path + of_clients)
    assert (answer.status, answer.headers.get(WARNING)) == (200, None)


@pytest.mark.parametrize("path", [READY + "at-least=1", TARGETS])
async def test_blocking_the_list_blocks_what_reveals_it(path):
    async with running(http_config={"block_endpoints": ("/v1/agent/members",)}) as one:
        assert (await one.get(path)).status == 403
        assert (await one.get("/v1/agent/ready")).status == 200


# Readiness


async def test_ready_counts_the_live_members_that_match(pool):
    one, others = pool
    others.fail("web-10")
    for query, text in {
        "at-least=3": "Ready",
        "at-least=4": "Not ready: 3 of at least 4 live members",
        "at-least=2&where=app=web&wait=1ms": "Not ready: 1 of at least 2 live members",
        "where=app=none": "Not ready: 0 of at least 1 live members",
        "member=db&member=web-10": "Not ready: 1 of at least 2 live members",
        "member=db&member=web-10&at-least=1": "Ready",
        "at-least=1&wan=1": "Not ready: this agent is not in the WAN pool",
    }.items():
        answer = await one.get(READY + query)
        assert (answer.status, answer.text) == (200 if text == "Ready" else 503, text)


async def test_ready_refuses_bad_values(one):
    numbers = ("", "0", "-1", "1.5", "x", "9" * 30, "1&at-least=2")
    for query in (*(f"at-least={n}" for n in numbers), "wait=", "wait=30", "wait=-1s"):
        assert (await one.get(READY + query)).status == 400, query


async def test_an_agent_that_has_not_joined_is_not_ready_by_counting_itself():
    async with running(retry_join=("127.0.0.1:1",)) as pod:
        answer = await pod.get(READY + "at-least=1")
    assert (answer.status, "has not met another member" in answer.text) == (503, True)


@pytest.mark.virtual_time
async def test_a_lone_agent_ends_the_wait_when_it_becomes_ready(monkeypatch):
    clock = asyncio.get_running_loop().time
    async with running() as one:
        ready_at = clock() + 3
        reason = lambda: "its seed has no address" * (clock() < ready_at)  # noqa: E731
        monkeypatch.setattr(one.agent.seeds, "why_not_ready", reason)
        assert (await one.get(TARGETS)).status == 503

        answer = await one.ask("GET", f"{READY}at-least=1&wait=30s", seconds=60)

        assert (answer.status, clock() - ready_at < 1) == (200, True)
        assert list(await targets(one)) == [one.agent.config.node_name]


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("wait", "remark"), [("10m", ""), ("1h", "; ?wait= is limited to 10 minutes")]
)
async def test_a_wait_that_was_cut_short_names_the_limit(wait, remark):
    async with running() as one:
        answer = await one.ask("GET", f"{READY}at-least=3&wait={wait}", seconds=700)

    assert (answer.status, answer.text) == (503, f"Not ready: 1 of at least 3 live members{remark}")


async def test_a_list_that_is_blocked_during_the_wait_reveals_nothing(pool):
    one, others = pool
    answer = await waiting(one, one.get(f"{READY}at-least=5&wait=30s"))
    blocked = HttpConfig(block_endpoints=("/v1/agent/members",))
    await take_over(one.agent, one.agent.config.replace(http_config=blocked))
    change(one, others.join, "new")
    assert (await answer).status == 403


async def test_ready_waits_for_a_real_member_and_its_tags(one):
    task = await waiting(one, one.get(READY + "where=app=web&wait=5m"))
    async with running("two") as two:
        await two.put(f"/v1/agent/join/{one.gossip}")
        await eventually(lambda: one.agent.cluster.member("two"))
        assert not task.done()
        await two.put("/v1/agent/tags", b'{"Tags": {"app": "web"}}')
        assert (await task).text == "Ready"


async def test_requests_with_one_selection_share_a_count(pool, monkeypatch):
    one, others = pool
    probe = f"{READY}at-least=3&where=app=web"
    assert (await one.get(probe)).text == "Not ready: 2 of at least 3 live members"
    monkeypatch.setattr(Selector, "selects", lambda *_: pytest.fail("it counts again"))
    assert (await one.get(probe)).text == "Not ready: 2 of at least 3 live members"
    monkeypatch.undo()

    others.join("web-2", tags={"app": "web"})

    assert (await one.get(probe)).text == "Ready"


@pytest.mark.parametrize(
    "target",
    [
        f"{MEMBERS}member=db",
        f"{MEMBERS}where=app=db",
        f"{TARGETS}where=app=db",
        f"{READY}where=app=db",
        f"{READY}at-least=2",
    ],
)
async def test_a_small_answer_needs_no_pass_over_the_pool_after_a_change(pool, target):
    one, others = pool
    others.join(*(f"m{number}" for number in range(100)))
    before = await one.get(target)
    others.join("new")

    registry = one.agent.cluster.node.members
    with patch.object(registry, "view", wraps=registry.view) as looks:
        after = await one.get(target)

    assert (after.status, after.text) == (200, before.text)
    assert looks.call_count < 10


async def test_a_change_costs_each_waiter_only_the_changed_members(pool, monkeypatch):
    one, others = pool
    others.join(*(f"m{number}" for number in range(100)))
    requests = (
        remote(one, f"{READY}at-least=2&member=new&member=m{number}&wait=5m", source="127.0.0.1")
        for number in range(20)
    )
    task = await waiting(one, asyncio.gather(*requests), 20)
    looked_at, selects = [], Selector.selects
    monkeypatch.setattr(Selector, "selects", lambda *a: looked_at.append(a[1]) or selects(*a))

    change(one, others.join, "new")

    assert {answer.status for answer in await task} == {200}
    assert looked_at == ["new"] * 20


async def test_a_member_that_fails_during_the_wait_no_longer_counts(pool):
    one, others = pool
    task = await waiting(one, one.get(READY + "at-least=3&where=app=web&wait=5m"))
    others.fail("web-1")
    change(one, others.join, "web-2", tags={"app": "web"})
    assert (await one.get(READY + "at-least=3&where=app=web")).status == 503
    assert not task.done()
    change(one, others.join, "web-1", tags={"app": "web"})
    assert (await task).status == 200


async def test_counting_needs_a_token_and_sees_only_its_members():
    async with invented("web-1", "db", http_tokens=(WEB_ONLY,)) as (one, _):
        assert (await remote(one, READY + "_=1")).status == 200
        for query in ("at-least=1", "at%2Dleast=1", "where=a=b", "member=db", "wait=1s"):
            assert (await remote(one, READY + query)).status == 403, query
        assert (await remote(one, READY + "at-least=1", WEB_ONLY.secret)).status == 200
        answer = await remote(one, READY + "at-least=2", WEB_ONLY.secret)
        assert answer.body == b"Not ready: 1 of at least 2 live members"
        assert len(await targets(one)) == 3
        assert len(json.loads((await remote(one, TARGETS[:-1], WEB_ONLY.secret)).body)) == 1

        task = await waiting(one, remote(one, READY + "at-least=2&wait=5m", WEB_ONLY.secret))
        await reload(one, ())
        assert (await task).status == 403


async def test_a_token_that_is_destroyed_during_the_wait_learns_nothing():
    acls = {"acl_datacenter": "dc1", "acl_master_token": "master", "acl_default_policy": "deny"}
    async with server("lead", "dc1", KEY, bootstrap=True, **acls) as one:
        token = json.dumps({"ID": "reader", "Rules": 'node "" { policy = "read" }'}).encode()
        assert (await one.put("/v1/acl/create?token=master", token)).status == 200
        assert (await one.get(READY + "at-least=1")).status == 503
        assert (await one.get(READY + "at-least=1&token=reader")).status == 200
        task = await waiting(one, one.get(READY + "where=app=web&wait=5m&token=reader"))
        await one.put("/v1/acl/destroy/reader?token=master")
        await one.put("/v1/agent/tags?token=master", b'{"Tags": {"app": "web"}}')
        assert (await task).status == 403


# Targets


async def test_a_failed_member_stays_a_target_and_one_that_left_goes(pool):
    one, others = pool
    assert "db" in await targets(one)
    others.fail("web-1")
    others.leave("db")
    found = await targets(one)

    assert sorted(found) == ["one", "web-1", "web-10"]
    assert found["web-1"] == {
        "targets": ["127.0.0.1:9100"],
        "labels": {
            "__meta_gossip_name": "web-1",
            "__meta_gossip_status": "failed",
            "__meta_gossip_datacenter": "east",
            "__meta_gossip_tag_app": "web",
            "__meta_gossip_tag_dc": "east",
        },
    }
    assert (await one.get("/v1/agent/targets?port=80")).json[0]["targets"] == ["127.0.0.1:80"]


async def test_the_port_is_required_and_valid(one):
    for query in ("", "port", "port=0", "port=65536", "port=http", "port=%D9%A1", "port=1&port=2"):
        answer = await one.get(f"/v1/agent/targets?{query}")
        assert (answer.status, " port: " in answer.text) == (400, True), query


async def test_no_tag_replaces_another_ones_label(pool):
    one, others = pool
    tags = {"a-b": "1", "a.b": "2", "a_b": "3", "k8s.io/größe": "4"}
    others.join("odd", tags=tags)
    labels = (await targets(one))["odd"]["labels"]
    of_tags = {value: name.partition("_tag_")[2] for name, value in labels.items()}

    assert [of_tags[value][:4] for value in "123"] == ["a_b_", "a_b_", "a_b"]
    assert of_tags["4"] == "k8s_io_gr__e"


async def test_a_first_agent_lists_itself_as_a_target():
    async with running() as one:
        assert (await targets(one))["one"]["targets"] == ["127.0.0.1:9100"]


# Conditions that would be lost


@pytest.mark.parametrize(
    ("target", "advice"),
    [
        (READY + "at_least=9", "Write ?at-least"),
        (READY + "atleast=9", "Write ?at-least"),
        (READY + "At-Least=9", "Write ?at-least"),
        (READY + "at-least=2&wehre=app=db", "Write ?where"),
        (READY + "at-least=2&service=db", "?member=NAME"),
        (READY + "node=zz", "?member=NAME"),
        (READY + "app=db", "?where=app=VALUE"),
        (READY + "at-least=2&app=db", "?where=app=VALUE"),
        (TARGETS + "tag=app=db", "?where=KEY=VALUE"),
        (TARGETS + "tag.app=db", "?where=KEY=VALUE"),
        (READY + "tags[app]=db", "?where=KEY=VALUE"),
        (TARGETS + "members=db", "Write ?member"),
        (TARGETS + "app=db", "?where=app=VALUE"),
    ],
)
async def test_a_condition_that_would_be_ignored_is_refused(pool, target, advice):
    one, _ = pool
    answer = await one.get(target)
    assert (answer.status, advice in answer.text) == (400, True), answer.text


@pytest.mark.parametrize("route", [READY, READY + "at-least=2&", TARGETS])
async def test_other_parameters_stay_accepted(pool, route):
    one, _ = pool
    answer = await one.get(route + "_=123&probe-of=kubelet&node-meta=&stale")
    assert (answer.status, '"_", "probe-of"' in answer.headers[WARNING]) == (200, True)


async def test_the_open_probe_reveals_no_tag_to_a_token_that_may_not_read_it():
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    async with server("one", "dc1", KEY, bootstrap=True, tags={"app": "web"}, **acls) as one:
        await eventually(lambda: one.agent.serving_store)

        assert (await one.get(READY + "app=db")).status == 200
        assert (await one.get(READY + "app=db&token=unknown")).status == 200
        assert (await one.get(READY + "app=db&token=master")).status == 400
