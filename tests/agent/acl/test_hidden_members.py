"""No route names a member that the token may not read. In virtual time."""

import asyncio
import base64
import json
import re
from contextlib import AsyncExitStack
from itertools import product

import pytest

from agent.config.http_tokens import HttpToken
from agent.http.query import FLAGS
from tests.agent.acl.test_routes import RESOURCES, rules
from tests.agent.commands.test_rollout_health import Fleet
from tests.support.agents import eventually, running
from tests.support.every_route import answer_of, requests
from tests.support.firing import ID
from tests.support.forwarding import KEY, SERVER, encrypted

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

MARK = "xyzzy"
"""Part of the name of each hidden member. No request has it."""
ALIVE, FAILED, LEFT, MOVED = (f"w{MARK}-{number}" for number in range(4))
ACLS = {
    "acl_datacenter": "dc1",
    "acl_master_token": "master",
    "acl_token": "master",
    **encrypted(KEY),
}

OF_SESSIONS = {"/v1/session/list", "/v1/session/info/"}
"""As in Consul, a `session` rule applies to a node's name, and alone decides about its sessions."""
OF_THE_AGENT = {"/v1/agent/self", "/v1/agent/history", "/v1/agent/overview", "/v1/agent/stream"}
"""These say which agent has answered. They need `agent:read`, which is granted on that very name."""
OF_LOCAL_CHECKS = {
    "/v1/agent/checks",
    "/v1/agent/health/service/id/",
    "/v1/agent/health/service/name/",
}
"""As in Consul, `service:read` shows an agent's own checks whole. Their `Node` is the agent that is asked."""
NOT_ASKED = {
    "/v1/agent/leave",  # it would end the pool, and its answer is empty
    "/v1/agent/monitor",  # as in Consul, `agent:read` grants the whole log, which is free text
    "/v1/internal/acl",  # it returns the token's own rules, which name what they deny
    # The holder of a gossip key can join and list everybody. A rotation must know whom it misses.
    "/v1/operator/keyring",
}
WITNESSES = {
    "/v1/agent/members",
    "/v1/agent/changes",
    "/v1/agent/history",
    "/v1/agent/overview",
    "/v1/catalog/nodes",
    "/v1/event/feed",
    "/v1/event/receipts/",
    "/v1/event/retained",
    "/v1/internal/rollout/plan/",
}
"""These must name the members to a token that may read them, or the pool's story proves nothing."""
RESTS = ("deploy", "web", "w1/explain", "w1/history")
QUERIES = (
    "",
    *sorted(FLAGS),
    "expect=v2",
    "after=oldest",
    "of=overview,members,events",
    "format=prometheus",
    "where=app=w&receipts=handled",
    "node=^w&receipts=handled",
    "near=_agent",
    "node=ci",
    "dc=*&receipts",
    f"id={ID}&maintenance=all",
    f"id={ID}&retain",
)
STEPS = [{"Step": step, "ID": ID, "Members": ["w1"]} for step in ("start", "look", "finish")]
BODIES = {
    "/v1/internal/rollout/step/": STEPS,
    "/v1/txn": [[{"KV": {"Verb": "get-tree"}}]],
}


def token_without(*resources):
    """Return the rules of a token with every right, but not these on the hidden members."""
    granted = json.loads(rules(dict.fromkeys(RESOURCES, "write")))
    for resource in resources:
        granted[resource][f"w{MARK}"] = {"policy": "deny"}
    return json.dumps(granted)


MOST = HttpToken("most", "m" * 32, token_without("node"))
LESS = HttpToken("less", "l" * 32, token_without("node", "agent"))


async def put(one, path, body=b""):
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    answer = await one.ask("PUT", f"/v1/{path}", body=data, seconds=60)
    assert answer.status == 200, answer.text
    return answer


@pytest.fixture
async def fleet(tmp_path, monkeypatch):
    """A pool whose hidden members have fired, retained, answered, failed, left and moved."""
    async with AsyncExitStack() as stack:
        fleet = Fleet(stack, tmp_path)
        monkeypatch.setattr("agent.watches.script.run_program", fleet.handle)
        monkeypatch.setattr("agent.check_runners.script.run_program", fleet.check)
        await fleet.start("ci", bootstrap=True, **SERVER, **ACLS)
        async with running(MOVED, data_dir=str(tmp_path / MOVED), datacenter="other") as moved:
            await put(moved, "event/fire/config?retain", b"v1")
        for name in ("w1", ALIVE, FAILED, LEFT, MOVED):
            await fleet.start(name, http_tokens=(MOST, LESS), **encrypted(KEY))
            await fleet.register(name, Interval="20s")
            fleet.agents[name].agent.cluster.on_query("deploy", lambda _, name=name: name.encode())
        for name in ("ci", MOVED):
            await fleet.agents[name].monitor.start()
        hidden = fleet.agents[ALIVE]
        await put(hidden, "event/fire/deploy?retain&receipts=handled", b"v1")
        await put(fleet.agents[LEFT], "event/fire/config?retain", b"v1")
        fleet.sicken(ALIVE)
        await fleet.roll_out("-healthy=2s -wait=5s -max-failures=1")
        await put(fleet.agents[LEFT], "agent/leave")
        await fleet.kill(FAILED)
        await fleet.until_failed(FAILED)
        await asyncio.sleep(30)
        yield fleet


def names_a_hidden_member(text):
    """Payloads are in base64. That of a hidden member's answer begins with its name."""
    return MARK in text or base64.b64encode(f"w{MARK}".encode()).decode() in text


async def leaks(one, token, rests, only=None):
    """Ask every route, the reads first. Return an example for each that names a hidden member."""
    found = {}
    for route, method, path in sorted(requests(one, rests), key=lambda request: request[0].writes):
        if route.path in NOT_ASKED or (only is not None and route.path not in only):
            continue
        for query, body in product(QUERIES, BODIES.get(route.path, [None])):
            data = b"" if body is None else json.dumps(body).encode()
            target = f"{path}?{query}&timeout=1s&wait=1s"
            status, text = await answer_of(one, method, target, {"X-Consul-Token": token}, data)
            assert "Internal error" not in text, target
            if names_a_hidden_member(text):
                found.setdefault(route.path, f"{method} {target}: {text}")
            if status == 404 and not query:  # this name is not one for this route
                break
    return found


async def test_no_route_of_a_server_names_a_hidden_member(fleet):
    ci = fleet.agents["ci"]
    session = (await put(ci, "session/create", {"Node": MOVED})).json["ID"]
    rests = (*RESTS, "any", session)
    await put(ci, "acl/create", {"ID": "most", "Rules": token_without("node")})
    await put(ci, "acl/create", {"ID": "less", "Rules": token_without("node", "session")})
    assert set(await leaks(ci, "master", rests, WITNESSES)) == WITNESSES
    assert await leaks(ci, "less", rests, OF_SESSIONS) == {}

    found = await leaks(ci, "most", rests)

    assert {path: found[path] for path in found.keys() - OF_SESSIONS} == {}
    assert found.keys() == OF_SESSIONS, "an exemption is no longer needed"


async def test_a_hidden_agent_names_itself_only_to_a_token_that_may_read_the_agent(fleet):
    moved = fleet.agents[MOVED]
    assert await leaks(moved, LESS.secret, RESTS, OF_THE_AGENT) == {}

    found = await leaks(moved, MOST.secret, RESTS)

    exempt = OF_THE_AGENT | OF_LOCAL_CHECKS
    assert {path: found[path] for path in found.keys() - exempt} == {}
    assert found.keys() == exempt, "an exemption is no longer needed"
    assert [name for name in (ALIVE, FAILED, LEFT) if name in str(found)] == []


@pytest.fixture
async def pair():
    async with running("one", http_tokens=(MOST,)) as one, running(ALIVE) as hidden:
        await hidden.agent.join(one.gossip)
        await eventually(lambda: len(one.agent.cluster.members()) == 2)
        yield one, hidden


async def test_a_query_counts_a_hidden_member_and_withholds_its_answer(pair):
    one, hidden = pair
    for member in pair:
        member.agent.cluster.on_query("who", lambda _, name=member.name: name.encode())
    hidden.agent.cluster.on_query("fails", lambda _: 1 / 0)

    who = await one.put(f"/v1/agent/query/who?token={MOST.secret}")
    named = await one.put(f"/v1/agent/query/who?member={ALIVE}&token={MOST.secret}")
    fails = await one.put(f"/v1/agent/query/fails?token={MOST.secret}")

    replies = [(reply["From"], reply["Payload"]) for reply in who.json["Replies"]]
    assert replies == [("one", "b25l"), ("(hidden)", None)]
    assert "withheld" in who.headers["x-gossip-warning"]
    assert (who.json["Problem"], named.json["Problem"]) == ("", "")
    assert fails.json["Outcomes"][-1] == {"From": "(hidden)", "State": "failed", "Exit": None}
    assert fails.json["Problem"] == "a handler failed on 1 of 2 members"
    assert "x-gossip-warning" not in fails.headers


async def test_a_retained_event_keeps_its_payload_and_selector_and_a_readable_origin(pair):
    one, hidden = pair
    await hidden.put(f"/v1/event/fire/a?retain&member={ALIVE}", b"v1")
    await one.put("/v1/event/fire/b?retain", b"v2")

    events = (await one.get(f"/v1/event/retained?token={MOST.secret}")).json["Events"]

    assert sorted((one["Payload"], one["Flags"], one["Origin"]) for one in events) == [
        ("djE=", f"-member={ALIVE}", None),
        ("djI=", "", "one"),
    ]


@pytest.mark.parametrize(
    "target",
    [
        "list?",
        "list?pretty",
        "list?detailed",
        "feed?after=oldest",
        "feed?consumer=shop",
        "stream?id=0.CURSOR",
        "stream?id=0.CURSOR&detailed",
    ],
)
async def test_readers_with_different_rights_share_no_node_filter(pair, target):
    one, _ = pair
    cursor = (await put(one, "event/consumer/shop?name=deploy")).json["Cursor"]
    await put(one, "event/fire/deploy?where=dc=dc1")
    await put(one, "event/fire/deploy?node=on.")
    target = f"/v1/event/{target.replace('CURSOR', cursor)}"

    filters = []
    for headers in ({}, {"X-Consul-Token": MOST.secret}, {}):
        _, text = await answer_of(one, "GET", target, headers)
        filters.append(re.findall(r'"NodeFilter": ?"([^"]*)"', text))

    whole = [f"^(?:one|{ALIVE})$", "on."]
    assert filters == [whole, ["(hidden)", "on."], whole]


async def test_a_retry_does_not_show_the_members_of_the_first_request(pair):
    one, hidden = pair
    target = f"event/fire/deploy?where=dc=dc1&id={ID}"
    await put(one, target)
    await put(hidden, "agent/leave")
    await eventually(lambda: one.agent.cluster.member(ALIVE).status.name == "LEFT")

    answer = await put(one, f"{target}&token={MOST.secret}")

    assert answer.json["NodeFilter"] == "(hidden)"
    assert MARK not in answer.text
