"""Parameters that /v1/event/fire does not know, and those that a proxy has lost."""

import json

import pytest

from agent.http.api.fire_unknown import KNOWN
from tests.support.agents import raw_exchange, running
from tests.support.firing import fire, logged
from tests.support.forwarding import two_datacenters

IGNORED = "Unknown parameters were ignored: "


async def test_a_dry_run_and_batches_are_refused():
    async with running() as one:
        for query in (
            "dry-run", "dry_run=1", "dryRun=All", "dry-run=false&dry-run=true", "dry-run&dc=*",
            "dry-run&dc=dc2", "batch=1", "batch-size=25%25",
        ):  # fmt: skip
            answer = await one.ask("PUT", f"/v1/event/fire/deploy?{query}")
            assert answer.status == 400, query
            assert "gossip event -batch" in answer.text
        assert await logged(one) == []


async def test_other_unknown_parameters_are_named_and_the_event_is_fired():
    queries = (
        "dry-run=False", "batch=0", "batch=nightly", "members=web-1", "filter=x",
        "node-meta=a:b&receipts",
    )  # fmt: skip
    async with running() as one:
        for query in queries:
            event = await fire(one, f"deploy?{query}")
            assert event["Warning"] == f'{IGNORED}"{query.partition("=")[0]}".'
        assert len(await logged(one)) == len(queries)


async def test_the_names_are_bounded_and_have_no_values():
    async with running() as one:
        event = await fire(one, f"deploy?{'x' * 99}&key%3Dsecret&%1B%FF=secret&a&b&c&d")
    names = f'"{"x" * 40}", "key", "\\u001b\\udcff", "a", "b" and 2 more.'
    assert event["Warning"] == IGNORED + names


async def test_the_warning_keeps_another_one_and_ends_a_stream():
    async with running() as one:
        await fire(one, "deploy?retain", b"v1")
        target = "/v1/event/fire/deploy?receipts&progress&x"
        data = await raw_exchange(one.port, f"PUT {target} HTTP/1.0\r\n\r\n".encode())
    warning = json.loads(data.splitlines()[-1])["Warning"]
    assert warning.startswith(f'{IGNORED}"x". This event is not retained')


async def test_what_clients_send_draws_no_warning():
    of_consul = "dc=dc1&token=t&wait=1s&ns=a&partition=a&relay-factor=1&stale=1&consistent=1&wan=1"
    async with running() as one:
        described = (await one.get("/v1/openapi.json")).json["paths"]["/v1/event/fire/{name}"]
        assert "Warning" not in await fire(one, f"deploy?{of_consul}&node=&service=&tag=")
    assert {one["name"] for one in described["put"]["parameters"] if one["in"] == "query"} <= KNOWN


@pytest.mark.slow
async def test_the_warning_comes_once_from_other_datacenters():
    async with two_datacenters() as (east, *_):
        for datacenter in ("dc2", "*"):
            event = await fire(east, f"deploy?dc={datacenter}&receipts&x=1")
            assert event["Warning"] == f'{IGNORED}"x".'
            assert json.dumps(event).count(IGNORED) == 1


async def test_a_request_that_has_lost_a_parameter_is_refused():
    async with running() as one:
        for query, needed, status in (
            ("", "where", 400),
            ("?token=of-the-proxy", "where", 400),
            ("", "dc=dc2", 400),
            ("", "serf=true", 400),
            ("", "dc=dc1, serf=false", 200),
            ("?member=one", "member", 200),
        ):
            headers = {"X-Gossip-Query": needed}
            answer = await one.ask("PUT", f"/v1/event/fire/deploy{query}", headers=headers)
            assert answer.status == status, needed
        assert len(await logged(one)) == 2
