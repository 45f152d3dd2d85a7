"""Parameters that /v1/event/fire does not know, and those that a proxy has lost."""

import json

import pytest

from agent.http.api.fire_unknown import KNOWN
from gossip import Cluster, Config, MemberStatus, Workers
from tests.agent.acl.test_own_tokens import CI, TOKENS
from tests.support.agents import eventually, raw_exchange, running
from tests.support.firing import fire, logged
from tests.support.forwarding import two_datacenters

pytestmark = pytest.mark.slow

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
        "dry-run=False", "batch=0", "batch=nightly", "source=ci", "_=1799150000000", "filter=",
        "node-meta=&receipts", "build=17", "user=ann", "stage=x", "mode=x", "uid=1", "name=deploy",
        "ref=main", "remember=1", "tag_name=v1", "target_url=x", "node_env=x", "microservice=x",
        "tagline=x", "hosted=1", "id2=1",
    )  # fmt: skip
    async with running() as one:
        for query in queries:
            event = await fire(one, f"deploy?{query}")
            assert event["Warning"] == f'{IGNORED}"{query.partition("=")[0]}".'
        assert len(await logged(one)) == len(queries)


@pytest.mark.parametrize(
    ("query", "advice"),
    [
        ("members=one", "Write ?member."),
        ("ndoe=one", "Write ?node."),
        ("Node=one", "Write ?node."),
        ("node%3Done", "Write ?node."),
        ("member_tag=app=web", "Write ?member-tag."),
        ("wher=app=web", "Write ?where."),
        ("sarvice=web", "Write ?service."),
        ("reciepts", "Write ?receipts."),
        ("retainn", "Write ?retain."),
        ("datacenter=dc2", "Write ?dc."),
        ("members=one&dc=*", "Write ?member."),
        ("members=", "Write ?member."),
        ("filter=x", "write ?member=NAME or ?where=KEY=VALUE"),
        ("node-meta=a:b", "write ?member=NAME or ?where=KEY=VALUE"),
        ("hosts=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("hostname=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("node_name=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("excludeHosts=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("NodeFilter=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("node_regex=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("host_list=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("where_tag=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("only_on=one", "write ?member=NAME or ?where=KEY=VALUE"),
        ("app=web", "write ?where=app=VALUE"),
        ("app=web&dc=*", "write ?where=app=VALUE"),
        ("role=web", "write ?where=role=VALUE"),
        ("dryrnu", "no dry run"),
    ],
)
@pytest.mark.virtual_time
async def test_a_parameter_that_may_be_meant_to_select_is_refused(query, advice):
    async with running(tags={"app": "web"}) as one:
        answer = await one.ask("PUT", f"/v1/event/fire/deploy?{query}")
        assert (answer.status, advice in answer.text) == (400, True), answer.text
        assert await logged(one) == []


@pytest.mark.virtual_time
async def test_the_advice_for_a_refused_parameter_works():
    async with running(tags={"app": "web"}) as one:
        for query in ("member=one", "where=app=web"):
            assert (await fire(one, f"deploy?{query}"))["Selection"]["Members"] == 1


@pytest.mark.virtual_time
async def test_a_label_costs_a_walk_of_the_members_only_after_they_have_changed(monkeypatch):
    async with running() as one:
        await fire(one, "deploy?app=web")
        with monkeypatch.context() as patch:
            patch.setattr(type(one.agent.cluster), "members", None)
            await fire(one, "deploy?app=web")
        async with running("two", tags={"app": "web"}) as two:
            await two.agent.join(one.gossip)
            await eventually(lambda: one.agent.cluster.member("two"))
            assert (await one.put("/v1/event/fire/deploy?app=web")).status == 400


@pytest.mark.virtual_time
@pytest.mark.parametrize(("workers", "status"), [(Workers(range(17950, 17952)), 200), (None, 400)])
async def test_the_key_of_a_member_that_has_left_counts_unless_it_was_a_worker(workers, status):
    config = Config.lan("job", bind="127.0.0.1", port=0, tags={"source": "cron"})
    async with running() as one:
        async with Cluster(config, seeds=[one.gossip], workers=workers):
            await eventually(lambda: one.agent.cluster.member("job"))
            assert (await one.put("/v1/event/fire/deploy?source=ci")).status == 400
        await eventually(lambda: one.agent.cluster.member("job").status is MemberStatus.LEFT)

        assert (await one.put("/v1/event/fire/deploy?source=ci")).status == status


@pytest.mark.virtual_time
async def test_a_token_learns_no_key_of_a_member_that_it_may_not_read(monkeypatch):
    monkeypatch.setattr("agent.http.api.slips.may_read", lambda *_: False)
    async with running(tags={"secret": "1"}) as one:
        assert (await fire(one, "deploy?secret=1"))["Warning"] == f'{IGNORED}"secret".'


async def test_a_token_that_may_not_fire_learns_no_key():
    async with running(http_tokens=TOKENS, tags={"secret": "1"}) as one:
        for key in ("secret", "other"):
            answer = await one.put(f"/v1/event/fire/forbidden?{key}=1&token={CI.secret}")
            assert answer.status == 403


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
