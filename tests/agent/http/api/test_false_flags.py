"""A flag that says false is false, on every route."""

import ast
from dataclasses import replace

import pytest

from agent.http.api.routes import ROUTES
from agent.http.endpoint import Reply
from agent.http.error_responses import HttpError
from agent.http.query import FLAGS, OFF, SELECTORS
from agent.http.routing import Router
from tests.agent.acl.test_own_tokens import remote
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, encrypted, join, server
from tests.support.pages import ROOT

pytestmark = pytest.mark.slow

WITH_VALUES = (SELECTORS - FLAGS) | {
    "at-least", "claim", "expect", "flags", "for", "format", "hash", "index", "limit", "loglevel",
    "max_stale", "member-tag", "note", "port", "prefix", "reason", "relay-factor", "request-id",
    "timeout", "token", "versions", "wait",
}  # fmt: skip
"""The parameters for which ``false`` is a value like any other, or a malformed one."""
SPELLED_OUT = {"enable", "retain", "serf", "unambiguous"}


def names_read(tree, constants):
    """Yield each name in ``call.has(…)``, ``… in parameters``, ``truth(call, …)`` and their kin."""
    for node in ast.walk(tree):
        match node:
            case ast.Call(ast.Attribute(owner, "has" | "get"), [name, *_]):
                if not ast.unparse(owner).endswith(("call", "parameters", "self")):
                    continue
            case ast.Compare(name, [ast.In() | ast.NotIn()], [owner]):
                if not ast.unparse(owner).endswith("parameters"):
                    continue
            case ast.Call(ast.Name("truth"), [_, name]):
                pass
            case _:
                continue
        if isinstance(name, ast.Constant):
            yield name.value
        elif isinstance(name, ast.Name) and name.id in constants:
            yield constants[name.id]


def test_each_parameter_in_the_source_is_a_flag_or_is_known_to_have_values():
    paths = [*ROOT.glob("agent/http/**/*.py"), *ROOT.glob("agent/datacenters/*.py")]
    trees = [ast.parse(path.read_bytes()) for path in paths]
    constants = {
        ast.unparse(node.targets[0]): node.value.value
        for tree in trees
        for node in tree.body
        if isinstance(node, ast.Assign) and isinstance(node.value, ast.Constant)
    }
    read = {name for tree in trees for name in names_read(tree, constants)}

    assert read - FLAGS - WITH_VALUES == set(), "add a new flag to FLAGS in agent/http/query.py"
    assert FLAGS - read == {"replace-existing-checks"}  # its name is in a local variable


async def test_each_flag_in_the_openapi_document_is_a_flag_of_its_route(one):
    paths = (await one.get("/v1/openapi.json")).json["paths"]
    described = {
        (path, parameter["name"])
        for path, methods in paths.items()
        for operation in methods.values()
        for parameter in operation["parameters"]
        if parameter["schema"]["type"] == "boolean" or "true" in parameter["schema"].get("enum", ())
    }
    flags = {route.path: route.flags for route in ROUTES}

    assert len(described) > 20
    assert [(path, name) for path, name in described if name not in flags[path.split("{")[0]]] == []


async def test_no_route_sees_a_false_flag(one):
    def show(call):
        raise HttpError(400, f"{call.target} {dict(call.parameters)}")

    for route in ROUTES:
        one.http.dispatcher.router = Router([replace(route, check=show, handler=Reply)])
        method = route.methods.allowed(strict=True)[0]
        for name in route.flags:
            answer = await remote(
                one, f"{route.path}?{name}=off", method=method, source="127.0.0.1"
            )
            left = f"?{name}=false {{'{name}': 'false'}}" if name in SPELLED_OUT else " {}"
            assert answer.body.decode() == route.path + left


@pytest.fixture
async def store():
    async with server("one", "dc1", KEY, bootstrap=True) as one:
        await one.put("/v1/kv/app/a", b"1")
        yield one


async def test_no_word_for_false_deletes_a_prefix(store):
    queries = [f"recurse={word}" for word in (*sorted(OFF), "False", "NO", "%66alse", "false+")]
    for query in (*queries, "recurs%65=false", "recurse=0&recurse=no"):
        assert (await store.ask("DELETE", f"/v1/kv/app?{query}")).status == 200, query
        assert (await store.get("/v1/kv/app/a")).status == 200, query


async def test_what_consuls_clients_send_for_true_is_still_true(store):
    for query in ("recurse", "recurse=", "recurse=1", "recurse=True", "recurse&recurse=true"):
        await store.put("/v1/kv/app/a", b"1")
        assert len((await store.get(f"/v1/kv/app?{query}&stale&wait=1s")).json) == 1
        await store.ask("DELETE", f"/v1/kv/app?{query}")
        assert (await store.get("/v1/kv/app/a")).status == 404, query


async def test_a_flag_that_is_both_on_and_off_stops_a_write_and_warns_a_read(store):
    for query, read in (("recurse&recurse=false", 200), ("recurse=false&recurse=true", 404)):
        refusal = await store.ask("DELETE", f"/v1/kv/app?{query}")
        assert (refusal.status, "Given twice" in refusal.text) == (400, True)
        answer = await store.get(f"/v1/kv/app?{query}")
        assert answer.status == read
        assert answer.headers["x-gossip-warning"].endswith("only the first counts")


@pytest.mark.parametrize(
    ("path", "query"),
    [
        ("kv/app/a", "raw=false&keys=0&pretty=no"),
        ("catalog/services", "stale=false&consistent=false&cached=false"),
        ("health/service/none", "passing=no"),
        ("agent/members", "wan=false&without-receipts=false"),
        ("event/list", "detailed=false"),
    ],
)
async def test_a_read_with_false_flags_is_the_plain_read(store, path, query):
    await store.put("/v1/event/fire/deploy")
    await eventually(lambda: store.store.catalog.instances("consul"))
    plain, answer = await store.get(f"/v1/{path}"), await store.get(f"/v1/{path}?{query}")

    assert (answer.status, answer.text) == (200, plain.text)
    assert answer.headers.keys() == plain.headers.keys()


async def test_a_false_flag_is_not_forwarded(store, monkeypatch):
    async with running("web", **encrypted(KEY)) as web:
        await join(web, store)
        targets, dispatch = [], store.listener.dispatcher.dispatch

        async def record(call, **options):
            targets.append(call.target)
            return await dispatch(call, **options)

        monkeypatch.setattr(store.listener.dispatcher, "dispatch", record)
        await web.ask("DELETE", "/v1/kv/app?recurse=false&dc=dc1&recurse=no")
        await web.get("/v1/kv/app?keys=false&keys")

    assert [one for one in targets if "/kv/" in one] == ["/v1/kv/app?dc=dc1", "/v1/kv/app"]


async def test_a_false_flag_is_not_taken_for_one_that_a_proxy_has_lost(one):
    answer = await one.put("/v1/event/fire/x?retain=false", **{"X-Gossip-Query": "retain"})

    assert answer.status == 200
    assert (await one.get("/v1/event/retained")).json["Events"] == []


async def test_a_fire_does_not_take_a_members_tag_for_the_flag_of_another_route():
    async with running(tags={"maintenance": "on"}) as one:
        assert (await one.put("/v1/event/fire/deploy?maintenance=off")).status == 400
