"""Every route with every kind of token, on a server that denies by default."""

import json
from typing import NamedTuple

import pytest

from agent.http.api.routes import ROUTES
from agent.http.routing import Router, Target
from tests.support.agents import eventually
from tests.support.forwarding import KEY, server

pytestmark = pytest.mark.slow

RESOURCES = ("agent", "event", "key", "keyring", "node", "operator", "service", "session")
DENIED = (403, 409)
NODE = {"Node": "far", "Address": "192.0.2.1"}


class Case(NamedTuple):
    """A request, the permissions it needs, and for a list the text that only these reveal."""

    request: str
    needs: str
    reveals: str = ""
    body: object = None


CASES = [
    *(
        Case(f"GET {path}", "open")
        for path in (
            "/",
            "/ui/",
            "openapi.json",
            "agent/ready",
            "status/leader",
            "status/peers",
            "catalog/datacenters",
            "coordinate/datacenters",
            "acl/info/x",
            "acl/replication",
        )
    ),
    *(
        Case(f"GET {path}/web", "known")
        for path in (
            "catalog/connect",
            "catalog/gateway-services",
            "health/connect",
            "health/ingress",
        )
    ),
    Case("GET internal/acl", "known"),
    Case("PUT acl/bootstrap", "closed"),
    Case("GET acl/list", "management"),
    *(
        Case(f"PUT acl/{verb}", "management", body={"ID": "x"})
        for verb in ("create", "update", "destroy/x", "clone/master")
    ),
    Case("GET agent/self", "agent:read"),
    Case("HEAD agent/monitor", "agent:read"),
    Case("GET agent/overview", "agent:read"),
    Case("GET agent/history", "agent:read"),
    Case("GET internal/history/datacenters", "known"),
    *(Case(f"GET internal/overview/{part}", "known") for part in ("catalog", "wan")),
    Case("GET agent/agreement", "agent:read"),
    Case("HEAD agent/stream?of=overview", "agent:read"),
    *(Case(f"HEAD {path}/stream", "filtered") for path in ("agent/members", "event")),
    *(
        Case(f"PUT agent/{path}", "agent:write", body={})
        for path in ("join/", "leave", "notify/test", "reload", "tags", "token/agent")
    ),
    Case("GET agent/metrics", "agent:read"),
    Case("GET internal/store", "open"),
    Case("GET operator/autopilot/health", "operator:read"),
    Case("GET operator/raft/configuration", "operator:read"),
    Case("GET agent/record", "management"),
    Case("GET agent/host", "operator:read"),
    Case("PUT agent/force-leave/x", "operator:write"),
    Case("GET agent/members", "node:read", "lead"),
    Case("GET agent/targets?port=9100", "node:read", "lead"),
    Case("GET agent/changes", "node:read", "lead"),
    Case("GET agent/members/lead/history", "node:read", "lead"),
    Case("PUT agent/maintenance?enable=false", "node:write"),
    Case("GET agent/services", "service:read", "web"),
    *(
        Case(f"GET agent/{path}/web", "service:read")
        for path in ("service", "health/service/id", "health/service/name")
    ),
    Case("PUT agent/service/register", "service:write", body={"Name": "db"}),
    Case("PUT agent/service/deregister/web", "service:write"),
    Case("PUT agent/service/maintenance/web?enable=false", "service:write"),
    Case("GET agent/checks", "service:read", "service:web"),
    Case("GET agent/checks", "node:read", "disk"),
    Case("PUT agent/check/register", "node:write", body={"Name": "c", "TTL": "1h"}),
    Case(
        "PUT agent/check/register",
        "service:write",
        body={"Name": "c", "TTL": "1h", "ServiceID": "web"},
    ),
    *(
        Case(f"PUT agent/check/{verb}/{check}", needs, body={"Status": "passing"})
        for verb in ("pass", "warn", "fail", "update", "deregister")
        for check, needs in (("disk", "node:write"), ("service:web", "service:write"))
    ),
    Case("PUT agent/query/load", "event:write"),
    Case("PUT event/fire/deploy", "event:write"),
    Case("GET event/receipts/deploy", "event:read"),
    Case("GET internal/late/deploy", "event:read"),
    Case("GET internal/rollout/plan/deploy", "node:read"),
    Case("PUT internal/rollout/step/deploy", "event:write", body={"Step": "start", "ID": "1" * 32}),
    *(
        Case(f"GET event/{path}", "event:read", "deploy")
        for path in ("list", "list?detailed", "feed", "retained")
    ),
    *(Case(f"PUT event/aside/{action}", "event:write") for action in ("adopt", "discard")),
    Case("GET event/consumers", "event:read", "shop"),
    Case("GET event/feed?consumer=shop", "event:read"),
    *(
        Case(request, "agent:write event:read")
        for request in (
            "PUT event/consumer/new?name=deploy",
            "PUT event/consumer/new",
            "PUT event/consumer/shop?name=other",
            "PUT event/ack/shop?cursor=CURSOR",
            "DELETE event/consumer/shop",
        )
    ),
    Case("GET event/retained/other", "event:read"),
    Case("DELETE event/retained/other", "event:write"),
    Case("PUT catalog/register", "node:write", body=NODE | {"Check": {"Name": "c"}}),
    Case("PUT catalog/register", "service:write", body=NODE | {"Service": {"Service": "db"}}),
    Case("PUT catalog/deregister", "node:write", body={"Node": "far"}),
    Case("PUT internal/check-status", "closed", body=NODE),
    Case("GET catalog/services", "service:read", "web"),
    *(
        Case(f"GET {path}", "node:read", "lead")
        for path in (
            "catalog/nodes",
            "catalog/node/lead",
            "catalog/node-services/lead",
            "health/node/lead",
            "health/state/any",
            "coordinate/nodes",
        )
    ),
    *(
        Case(f"GET {path}", "node:read service:read", "web")
        for path in (
            "catalog/service/web",
            "catalog/node/lead",
            "catalog/node-services/lead",
            "health/node/lead",
            "health/checks/web",
            "health/service/web",
            "health/state/any",
        )
    ),
    Case("GET coordinate/node/lead", "node:read"),
    Case("PUT coordinate/update", "node:write", body={"Node": "far", "Coord": {"Vec": [0] * 8}}),
    Case("GET operator/keyring", "keyring:read"),
    *(
        Case(f"{method} operator/keyring", "keyring:write", body={})
        for method in ("POST", "PUT", "DELETE")
    ),
    Case("GET kv/app", "key:read"),
    Case("GET kv/?recurse", "key:read", "app"),
    Case("GET kv/?keys", "key:read", "app"),
    *(
        Case(request, "key:write")
        for request in ("PUT kv/app", "DELETE kv/app", "DELETE kv/?recurse")
    ),
    Case("PUT txn", "key:read", "app", [{"KV": {"Verb": "get-tree"}}]),
    Case("PUT txn", "key:write", body=[{"KV": {"Verb": "set", "Key": "app"}}]),
    Case("PUT txn", "node:write", body=[{"Node": {"Verb": "delete", "Node": NODE}}]),
    *(
        Case(f"PUT session/{path}", "session:write")
        for path in ("create", "renew/SESSION", "destroy/SESSION")
    ),
    *(
        Case(f"GET session/{path}", "session:read", "lead")
        for path in ("list", "node/lead", "info/SESSION")
    ),
]


def parts(case):
    method, path = case.request.split()
    return method, path if path.startswith("/") else f"/v1/{path}"


def rules(policies):
    whole = {"operator", "keyring"}
    return json.dumps({r: p if r in whole else {"": {"policy": p}} for r, p in policies.items()})


def test_every_route_has_a_case():
    router = Router(ROUTES)
    covered = {
        router.check_method(router.find(Target.parse(path))[0], method)
        for method, path in map(parts, CASES)
    }
    assert [route.path for route in ROUTES if route not in covered] == []


def expectations(case):
    """Yield each token, its rules if it must be created, and whether it is permitted."""
    needed = dict(need.split(":") for need in case.needs.split() if ":" in need)
    everything, anybody = (
        dict.fromkeys(RESOURCES, "write"),
        case.needs in {"open", "known", "filtered"},
    )
    yield "", None, anybody
    yield "unknown", None, case.needs == "open"
    for resource, level in needed.items():
        yield "almost", everything | {resource: "read" if level == "write" else "deny"}, False
    is_of_agent = " agent/" in case.request or "rollout/plan" in case.request
    is_local = is_of_agent and case.needs in {
        "agent:read",
        "agent:write",
        "node:read",
    }
    yield "agent-master", None, is_local or case.needs in {"open", "filtered"}
    yield "exact", needed or everything, bool(needed) or anybody
    yield "master", None, case.needs != "closed"


@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.request} {case.needs}")
async def test_a_route_admits_exactly_the_tokens_with_its_permission(case):
    acls = {
        "acl_datacenter": "dc1",
        "acl_default_policy": "deny",
        "acl_master_token": "master",
        "acl_agent_master_token": "agent-master",
    }
    async with server("lead", "dc1", KEY, bootstrap=True, **acls) as lead:

        async def put(path, body, query=""):
            answer = await lead.put(f"/v1/{path}?token=master{query}", json.dumps(body).encode())
            assert answer.status == 200, answer.text
            return answer

        await eventually(lambda: lead.store.catalog.instances("consul"))
        await put("agent/service/register", {"Name": "web", "Check": {"TTL": "1h"}})
        await put("agent/check/register", {"Name": "disk", "TTL": "1h"})
        await put("event/fire/deploy", NODE, "&retain")
        for path in ("catalog/register", "kv/app"):
            await put(path, NODE)
        await eventually(lambda: lead.store.catalog.service_checks("web"))
        method, path = parts(case)
        path = path.replace("SESSION", (await put("session/create", {})).json["ID"])
        if "consumer" in path or "/ack/" in path:
            consumer = await put("event/consumer/shop", {}, "&name=deploy")
            path = path.replace("CURSOR", consumer.json["Cursor"])
        body = None if case.body is None else json.dumps(case.body).encode()

        for token, policies, permitted in expectations(case):
            if policies is not None:
                await put("acl/update", {"ID": token, "Rules": rules(policies)})
            answer = await lead.ask(method, path, body=body, headers={"X-Consul-Token": token})
            admitted = answer.status not in DENIED and case.reveals in answer.text
            assert admitted == permitted, (token, policies, answer)
            assert answer.text != "Internal error"
