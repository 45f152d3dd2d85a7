"""?filter= and other parameters that narrow an answer, on every list that has them."""

import json
from typing import Any
from urllib.parse import quote

import pytest

from agent.http.api.routes import ROUTES
from agent.http.endpoint import Methods
from tests.support.agents import eventually
lazy from tests.support.agents import TestAgent

pytestmark = pytest.mark.slow

WEB = {"Name": "web", "ID": "web-1", "Port": 80, "Tags": ["a"], "Check": {"TTL": "30s"}}
DB = {"Name": "db", "Port": 81}


@pytest.fixture
async def services(leader: TestAgent) -> TestAgent:
    for service in (WEB, DB):
        assert (
            await leader.put("/v1/agent/service/register", json.dumps(service).encode())
        ).status == 200
    await eventually(lambda: leader.store.catalog.instances("db"))
    return leader


@pytest.mark.parametrize(
    ("path", "expression", "left"),
    [
        ("agent/services", "a in Tags", ["web-1"]),
        ("agent/checks", "Status == critical", ["service:web-1"]),
        ("agent/members", "Name == lead", ["lead"]),
        ("agent/members", "Tags.dc != dc1", []),
        ("catalog/nodes", "Node != lead", []),
        ("catalog/services", "ServicePort == 81", ["db"]),
        ("catalog/service/web", "ServiceTags contains a", ["web-1"]),
        ("catalog/service/web", "ServiceTags contains b", []),
        ("catalog/node/lead", "Service == db", ["db"]),
        ("catalog/node-services/lead", "Service == db", ["db"]),
        ("health/node/lead", "ServiceName == web", ["service:web-1"]),
        ("health/checks/web", "Status == passing", []),
        ("health/service/web", "Checks.Status == critical", ["web-1"]),
        ("health/service/web", "Node.Node == x", []),
        ("health/state/any", "CheckID == serfHealth", ["serfHealth"]),
    ],
)
async def test_a_list_is_filtered(
    services: TestAgent, path: str, expression: str, left: list[str]
) -> None:
    for _ in range(2):  # the second answer may come from memory
        answer = await services.get(f"/v1/{path}?filter={quote(expression)}")
        assert answer.status == 200, answer.text
        assert names(answer.json) == left
    unfiltered = await services.get(f"/v1/{path}")
    assert len(names(unfiltered.json)) >= len(left)


def names(data: Any) -> list[str]:
    """Return the keys of an object, or the identifiers of a list's items."""
    found = data.get("Services", data) if isinstance(data, dict) else data
    if isinstance(found, dict):
        return list(found)
    keys = ("ServiceID", "CheckID", "ID", "Name", "Node")
    items = [one["Service"] if isinstance(one.get("Service"), dict) else one for one in found]
    if "CheckID" in (items or [{}])[0]:
        keys = ("CheckID",)
    return [next(one[key] for key in keys if key in one) for one in items]


async def test_every_read_rejects_unsupported_filters_and_scopes(services: TestAgent) -> None:
    for route in ROUTES:
        if route.methods is not Methods.READ or not route.path.startswith("/v1/"):
            continue
        path = route.path + ("x" if route.path.endswith("/") else "")
        for query in ("ns=team", "partition=a", "peer=b", "filter=Foo==1"):
            answer = await services.get(f"{path}?{query}")
            assert answer.status == 400, (path, query)


async def test_segment_filters_the_members(services: TestAgent) -> None:
    for query, count in {"": 1, "segment=_all": 1, "segment=": 1, "segment=x": 0}.items():
        assert len((await services.get(f"/v1/agent/members?{query}")).json) == count


async def test_always_empty_lists_have_consuls_format(services: TestAgent) -> None:
    for path in ("catalog/connect/web", "health/connect/web", "health/ingress/web"):
        answer = await services.get(f"/v1/{path}")
        assert (answer.text, int(answer.headers["x-consul-index"]) > 0) == ("[]", True)
    assert (await services.get("/v1/catalog/gateway-services/x")).text == "null"
    empty = {"Node": None, "Services": None}
    assert (await services.get("/v1/catalog/node-services/x")).json == empty
