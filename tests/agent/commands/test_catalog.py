"""The commands that read the catalog: ``gossip catalog``, ``gossip health`` and ``gossip services list``."""

import json
from typing import Any

import pytest

from tests.agent.commands.fake_agent import Answer
lazy from tests.agent.commands.fake_agent import FakeAgent

NODE = {
    "ID": "57405957-bfeb-a343-b702-21bcd81bed00",
    "Node": "n1",
    "Address": "10.0.0.1",
    "Datacenter": "dc1",
    "TaggedAddresses": {"wan": "10.0.0.1", "lan": "10.0.0.1"},
    "Meta": {"rack": "a1"},
}
MISSING = "match the given query - try expanding your search.\n"


def check(status: str, output: str = "", **fields: str) -> dict[str, Any]:
    """A check as the catalog shows it."""
    shown = {"Node": "n1", "CheckID": "http", "ServiceID": "web1", "Status": status}
    return shown | {"Output": output, "Notes": ""} | fields


def instance(*checks: dict[str, Any], address: str = "") -> dict[str, Any]:
    """An instance of web as ``/v1/health/service/web`` shows it."""
    service = {"ID": "web1", "Service": "web", "Address": address, "Port": 80}
    return {"Node": NODE, "Service": service, "Checks": list(checks)}


@pytest.mark.parametrize(
    ("argv", "out"),
    [
        (
            [],
            "Node  ID        Address   DC\nn1    57405957  10.0.0.1  dc1\n",
        ),
        (
            ["-detailed"],
            (
                "Node  ID                                    Address   DC   "
                "TaggedAddresses             Meta\n"
                "n1    57405957-bfeb-a343-b702-21bcd81bed00  10.0.0.1  dc1  "
                "lan=10.0.0.1, wan=10.0.0.1  rack=a1\n"
            ),
        ),
    ],
)
def test_nodes_are_listed_as_consul_does(
    fake: FakeAgent, gossip: Any, argv: list[str], out: str
) -> None:
    fake.answer("/v1/catalog/nodes", Answer.of([NODE]))
    assert gossip("catalog", "nodes", *argv) == (0, out, "")


def test_the_flags_of_a_list_reach_the_agent(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/catalog/nodes", Answer.of([]))
    argv = ["-dc=dc2", "-stale", "-near=_agent", "-node-meta=a=b=c", '-filter=Meta.a == "b"']
    assert gossip("catalog", "nodes", *argv) == (0, "", f"No nodes {MISSING}")
    (request,) = fake.requests
    expected = {"dc": "dc2", "near": "_agent", "node-meta": "a:b=c", "filter": 'Meta.a == "b"'}
    assert request.query == expected  # the fake agent drops the empty ?stale=


def test_nodes_of_a_service_are_listed_once(fake: FakeAgent, gossip: Any) -> None:
    row = {**NODE, "ServiceID": "web1", "NodeMeta": {"rack": "a1"}}
    del row["Meta"]
    fake.answer("/v1/catalog/service/web", Answer.of([row, row | {"ServiceID": "web2"}]))
    found = gossip("catalog", "nodes", "-service=web", "-format=json")
    assert json.loads(found.out) == [NODE]


def test_services_are_listed_by_name_with_their_tags(fake: FakeAgent, gossip: Any) -> None:
    services = {"web": ["v1", "a"], "consul": [], "\x1b": None}
    for _ in range(3):
        fake.answer("/v1/catalog/services", Answer.of(services))
    assert gossip("catalog", "services").out == "\\x1b\nconsul\nweb\n"
    assert gossip("catalog", "services", "-tags").out == "\\x1b\nconsul\nweb     a,v1\n"
    assert json.loads(gossip("catalog", "services", "-format=json").out) == services


def test_services_of_a_node_are_listed_by_name(fake: FakeAgent, gossip: Any) -> None:
    found = {"w1": {"Service": "web", "Tags": ["b"]}, "w2": {"Service": "web", "Tags": ["a"]}}
    path = "/v1/catalog/node/n1"
    fake.answer(path, Answer.of({"Node": NODE, "Services": found}), Answer.of(None))
    assert gossip("catalog", "services", "-node=n1", "-tags").out == "web  a,b\n"
    assert gossip("catalog", "services", "-node=n1") == (0, "", f"No services {MISSING}")


def test_datacenters_are_listed_in_the_order_of_the_answer(fake: FakeAgent, gossip: Any) -> None:
    for _ in range(2):
        fake.answer("/v1/catalog/datacenters", Answer.of(["dc2", "dc1"]))
    assert gossip("catalog", "datacenters") == (0, "dc2\ndc1\n", "")
    assert json.loads(gossip("catalog", "datacenters", "-format=json").out) == ["dc2", "dc1"]


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (["catalog"], "expects nodes, services or datacenters"),
        (["catalog", "node"], "expects nodes, services or datacenters"),
        (["catalog", "nodes", "n1"], "unexpected arguments: n1"),
        (["catalog", "nodes", "-tags"], "flag -tags: does not apply to gossip catalog nodes"),
        (["catalog", "nodes", "-node-meta=a"], "flag -node-meta: expects key=value"),
        (["health", "a", "b"], "expects the name of one service, or none"),
        (["health", "-passing"], "flags -passing and -tag need the name of a service"),
        (["health", "-state=bad"], 'flag -state: "bad" is not any, critical, warning, passing'),
        (["services", "list", "web"], "gossip services list takes no arguments and no service"),
    ],
)
def test_invalid_arguments_are_rejected(
    fake: FakeAgent, gossip: Any, argv: list[str], error: str
) -> None:
    code, out, err = gossip(*argv)
    assert (code, out, fake.requests) == (1, "", [])
    assert err.startswith(error)


def test_the_instances_of_a_service_are_shown_with_the_check_that_fails(
    fake: FakeAgent, gossip: Any
) -> None:
    down = check("critical", "\n connection refused \nmore")
    closed = check("critical", CheckID="_node_maintenance", Notes="new disk")
    fake.answer(
        "/v1/health/service/web",
        Answer.of(
            [
                instance(check("passing", "ok"), down),
                instance(check("passing", "ok"), address="fe80::1"),
                instance(down, closed),
            ]
        ),
    )
    assert gossip("health", "web").out == (
        "Node  ID    Address       Status       Output\n"
        "n1    web1  10.0.0.1:80   critical     connection refused\n"
        "n1    web1  [fe80::1]:80  passing\n"
        "n1    web1  10.0.0.1:80   maintenance  new disk\n"
    )


def test_all_checks_are_shown_with_those_that_fail_first(fake: FakeAgent, gossip: Any) -> None:
    checks = [check("passing"), check("warning", "slow"), check("critical", "x" * 200)]
    fake.answer("/v1/health/state/any", Answer.of(checks))
    rows = [line.split() for line in gossip("health").out.splitlines()[1:]]
    assert [row[3:] for row in rows] == [
        ["critical", "x" * 100 + "..."],
        ["warning", "slow"],
        ["passing"],
    ]


def test_scripts_can_wait_for_a_service(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/health/service/web", Answer.of([]), Answer.of([instance()]))
    fake.answer("/v1/catalog/services", Answer.of({"Web": []}))
    assert gossip("health", "-passing", "web") == (2, "", "")
    assert gossip("health", "-passing", "web").code == 0
    assert fake.requests[0].query == {"passing": "1"}


def test_an_unknown_service_fails_with_a_suggestion(fake: FakeAgent, gossip: Any) -> None:
    fake.answer("/v1/health/service/wbe", Answer.of([]))
    fake.answer("/v1/catalog/services", Answer.of({"web": [], "db": []}))
    assert gossip("health", "wbe") == (
        1,
        "",
        'there is no service "wbe"; did you mean "web"?\n',
    )


def test_the_services_of_an_agent_are_listed_with_their_state(fake: FakeAgent, gossip: Any) -> None:
    services = {
        "web1": {"Service": "web", "Address": "", "Port": 80, "Tags": ["b", "a"]},
        "db": {"Service": "db", "Address": "10.0.0.1", "Port": 0, "Tags": None},
    }
    fake.answer("/v1/agent/services", Answer.of(services), Answer.of(services), Answer.of({}))
    fake.answer("/v1/agent/checks", Answer.of({"a": check("warning")}), Answer.of({}))
    assert gossip("services", "list").out == (
        "ID    Name  Address   Tags  Status\n"
        "db    db    10.0.0.1        passing\n"
        "web1  web   :80       b,a   warning\n"
    )
    assert json.loads(gossip("services", "list", "-format=json").out) == services
    assert "`gossip catalog services`" in gossip("services", "list").err
