"""Token lookups while the ACL datacenter is silent, in virtual time."""

import asyncio
from types import SimpleNamespace

import pytest

from agent.acl.resolver import PATIENCE_WHILE_DOWN, RETRY_INTERVAL, TIMEOUT, TokenResolver
from agent.acl.rights import AclError, UnknownTokenError
from agent.forward.messages import Answer
from gossip.errors import GossipError
from tests.support.virtual_time import in_virtual_time


def now():
    return asyncio.get_running_loop().time()


class Link:
    """Stands in for the forwarder. Without an `answer`, requests time out."""

    sends_tokens = True

    def __init__(self):
        self.answer = Answer(200, b'{"management": true}')
        self.requests = 0

    async def request(self, *_args, deadline, **_options):
        self.requests += 1
        if self.answer is None:
            await asyncio.sleep(deadline - now())
            raise GossipError("timed out")
        return self.answer


async def timed(acl, token="app"):  # noqa: S107
    """Return whether the token passes, and the seconds that it waits."""
    began = now()
    try:
        await acl.grant(token)
    except AclError:
        return False, round(now() - began, 2)
    return True, round(now() - began, 2)


async def in_outage(policy="extend-cache"):
    """Return a resolver that has cached a token, and has then failed to renew it."""
    config = SimpleNamespace(
        node_name="web",
        server=False,
        datacenter="west",
        acl_datacenter="east",
        acl_ttl=30,
        acl_allows=False,
        acl_down_policy=policy,
    )
    link = Link()
    acl = TokenResolver(lambda: config, lambda: None, link)
    await acl.grant("app")
    link.answer = None
    await asyncio.sleep(600)
    assert link.requests == 1  # nothing is renewed in the background
    assert await timed(acl) == (policy != "deny", TIMEOUT)
    await asyncio.sleep(RETRY_INTERVAL + 0.1)
    return acl, link


@pytest.mark.parametrize(
    ("policy", "token", "expected"),
    [
        ("extend-cache", "app", (True, PATIENCE_WHILE_DOWN)),
        ("async-cache", "app", (True, PATIENCE_WHILE_DOWN)),
        ("allow", "app", (True, PATIENCE_WHILE_DOWN)),
        ("deny", "app", (False, TIMEOUT)),
        ("extend-cache", "new", (False, TIMEOUT)),
        ("allow", "new", (True, TIMEOUT)),
    ],
)
def test_after_a_failed_lookup_only_a_cached_token_stops_waiting(policy, token, expected):
    async def story():
        acl, _ = await in_outage(policy)
        assert await timed(acl, token) == expected
        await acl.close()

    in_virtual_time(story())


def test_the_first_request_after_an_outage_learns_of_a_revocation():
    async def story():
        acl, link = await in_outage()
        link.answer = Answer(403, b"ACL not found")
        with pytest.raises(UnknownTokenError):
            await acl.grant("app")

    in_virtual_time(story())


def test_probes_share_one_lookup_and_notice_the_end_of_an_outage():
    async def story():
        acl, link = await in_outage()
        began, link.requests = now(), 0
        for _ in range(3):
            await acl.probe()
        assert (acl.failure, link.requests) == ("timed out", 1)
        assert now() - began == pytest.approx(PATIENCE_WHILE_DOWN)

        link.answer = Answer(200, b"{}")
        await asyncio.sleep(TIMEOUT)
        await acl.probe()
        assert not acl.failure

    in_virtual_time(story())
