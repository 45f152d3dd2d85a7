"""The standard error of a failed handler is for every user of an agent, since any may fire again."""

from tests.agent.acl.test_own_tokens import CI, TOKENS, WEAK, remote
from tests.support.firing import fire, trio
from tests.support.handlers import handling

RECEIPTS = "/v1/event/receipts/deploy"


async def test_a_member_that_has_not_fired_shows_it_to_those_who_may_read_the_event():
    script = "latest:deploy=echo no space >&2; exit 3"
    async with trio(http_tokens=TOKENS) as (a, b, c), handling(b, script):
        await fire(a, "deploy?receipts=handled", b"v2")

        assert (await c.get(RECEIPTS)).json["Members"]["b"]["Stderr"] == "no space"
        assert b"no space" in (await remote(c, RECEIPTS, CI.secret)).body
        for secret in ("", WEAK.secret):
            refusal = await remote(c, RECEIPTS, secret)
            assert (refusal.status, b"no space" in refusal.body) == (403, False)
