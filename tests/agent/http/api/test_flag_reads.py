"""An application reads one retained event, or those with a prefix, as its flags."""

import asyncio
import re
from base64 import b64decode

import pytest

from tests.agent.acl.test_own_tokens import TOKENS, WEAK
from tests.agent.http.api.test_retained_local import WEB, payloads, reading
from tests.support.agents import running
from tests.support.firing import ID, fire

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

LIST = "/v1/event/retained"
COLOR = "/v1/event/retained/flag.color"


async def test_a_prefix_selects_names():
    async with running() as one:
        for target in ("flag.a?", "flagged?", "flag.b?where=app=db&", "no.flag.c?"):
            await fire(one, f"{target}retain", target.partition("?")[0].encode())

        answer = await one.get(f"{LIST}?prefix=flag.")
        assert payloads(answer) == ["flag.a", "flag.b"]
        assert "x-gossip-warning" not in answer.headers
        assert payloads(await one.get(f"{LIST}?prefix=flag.&local")) == ["flag.a"]
        assert payloads(await one.get(f"{LIST}?prefix=flag.&name=flagged")) == []


async def test_only_a_change_under_the_prefix_wakes_its_reader():
    async with running() as one, reading(one, f"{LIST}?prefix=flag.") as readers:
        await fire(one, "other?retain", b"no")
        await asyncio.sleep(1)
        await fire(one, "flag.new?retain", b"yes")

        assert payloads((await readers)[0]) == ["yes"]


async def test_a_read_returns_the_newest_event_that_selects_this_agent():
    async with running(tags={"app": "web"}) as one:
        await fire(one, "flag.color?retain", b"red")
        fired = await fire(one, "flag.color?retain&where=app=web", b"blue")
        await fire(one, "flag.color?retain&where=app=db", b"green")

        event = (await one.get(COLOR)).json

        assert (event["ID"], b64decode(event["Payload"])) == (fired["ID"], b"blue")
        assert event["Complete"]


@pytest.mark.parametrize("payload", [b"<b>\xff\x00\n", b""])
async def test_raw_returns_only_the_payload(payload):
    async with running() as one:
        await fire(one, "flag.color?retain", payload)

        answer = await one.get(f"{COLOR}?raw")

        assert (answer.status, answer.body) == (200, payload)
        assert answer.headers["content-security-policy"] == "sandbox"
        assert answer.headers["x-gossip-complete"] == "true"
        assert (await one.get(f"{COLOR}?raw=false")).json["Name"] == "flag.color"


@pytest.mark.parametrize(
    ("target", "status"),
    [(COLOR, 404), (f"{LIST}/flag.", 404), (f"{LIST}/", 400), (f"{COLOR}?dc=other", 400)],
)
async def test_reads_without_a_result(target, status):
    async with running() as one:
        await fire(one, "flag.color?retain&where=app=db", b"green")
        await fire(one, "flag.color", b"not retained")

        assert (await one.get(target)).status == status


async def test_a_blocking_read_follows_a_flag_from_its_creation_to_its_deletion():
    changes = [
        ("PUT", "/v1/event/fire/flag.color?retain", b"red", (200, b"red")),
        ("PUT", "/v1/event/fire/flag.color?retain", b"blue", (200, b"blue")),
        ("DELETE", COLOR, None, (404, b"")),
        ("PUT", "/v1/agent/service/register", WEB, (200, b"green")),
    ]
    async with running() as one:
        await fire(one, "flag.color?retain&service=web", b"green")
        for method, target, body, expected in changes:
            async with reading(one, f"{COLOR}?raw") as readers:
                await fire(one, "flag.color?retain&where=app=db", b"for others")
                await asyncio.sleep(1)
                await one.ask(method, target, body=body)
                (answer,) = await asyncio.wait_for(readers, 0.1)

            assert (answer.status, answer.body) == expected


async def test_a_new_agent_answers_503_instead_of_404():
    async with running("old") as old, running("new", retry_join=(old.gossip,)) as new:
        await fire(old, "flag.color?retain", b"blue")
        reader = asyncio.create_task(new.ask("GET", f"{COLOR}?raw&index=1", seconds=60))

        early = await new.get(f"{COLOR}?raw")
        await new.agent.join_configured()

        assert (early.status, early.headers["retry-after"]) == (503, "1")
        assert (await reader).body == b"blue"
        assert (await new.get(f"{LIST}/other")).status == 404


async def test_a_token_reads_only_its_events():
    async with running(http_tokens=TOKENS) as one:
        for name in ("other", "ours"):
            await fire(one, f"{name}?retain", name.encode())
        token = f"token={WEAK.secret}"

        assert (await one.get(f"{LIST}/other?raw&{token}")).body == b"other"
        for name in ("ours", "absent"):
            assert (await one.get(f"{LIST}/{name}?raw&{token}")).status == 403
        assert payloads(await one.get(f"{LIST}?prefix=o&{token}")) == ["other"]


@pytest.mark.parametrize("too_large", [500, 5000])
@pytest.mark.parametrize(
    "query",
    ["", f"id={ID}", "serf", "node=^one$", "service=web&tag=blue", "where=app=web", "member=one",
     "member=gone", "where=app=db", "member-tag=app=^web$"],
)  # fmt: skip
async def test_the_size_in_a_refusal_fits(query, too_large):
    target = f"flag.color?retain&{query}"
    async with running(tags={"app": "web"}) as one:
        refusal = await one.put(f"/v1/event/fire/{target}", b"x" * too_large)
        assert refusal.status in {400, 413}
        found = re.search(r"a payload of up to (\d+) bytes fits", refusal.text)
        assert found, refusal.text
        size = int(found[1])

        assert (await one.put(f"/v1/event/fire/{target}", b"x" * (size + 16))).status != 200
        answer = await fire(one, target, b"x" * size)

        assert answer["Retained"]
        assert not answer.get("Skipped")
