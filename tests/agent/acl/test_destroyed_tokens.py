"""A destroyed token does not return in an outage, and a valid one survives it. In virtual time."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from agent.acl.resolver import MAX_VERSIONS, TokenResolver
from agent.acl.rights import AclError
from agent.forward.messages import Answer
from gossip.errors import GossipError
from tests.support.forwarding import KEY, server
from tests.support.virtual_time import in_virtual_time

TTL, MINUTE, LONG = 30, 60, 1500


class Datacenter:
    """Stands in for the forwarder, and the ACL datacenter behind it."""

    sends_tokens = True

    def __init__(self, **versions):
        self.versions = {"": "0"} | versions
        self.is_down = self.refuses_checks = False
        self.requests = []

    async def request(self, _dc, _method, target, *, token, **_options):
        self.requests.append((target, token))
        if self.is_down:
            raise GossipError("no route")
        if token not in self.versions:
            return Answer(403, b"ACL not found")
        if self.refuses_checks and "?versions=" in target:
            return Answer(403, b"Permission denied")
        asked = set(target.partition("=")[2].split(","))
        outdated = ",".join(asked - set(self.versions.values()))
        body = {"management": True, "version": self.versions[token], "outdated": outdated}
        return Answer(200, json.dumps(body).encode())


def play(story, datacenter, store=lambda: None, **settings):
    config = {
        "node_name": "web",
        "server": False,
        "datacenter": "east",
        "acl_datacenter": "east",
        "acl_ttl": TTL,
        "acl_allows": False,
        "acl_down_policy": "extend-cache",
    }

    async def run():
        acl = TokenResolver(lambda: SimpleNamespace(**config | settings), store, datacenter)

        async def passes(token, patience=None):
            try:
                return (await acl.grant(token, patience)).management
            except AclError:
                return False

        try:
            await story(passes)
        finally:
            await acl.close()

    in_virtual_time(run())


@pytest.mark.promise(
    "A token that was changed or destroyed over `acl_ttl` before the outage is refused."
)
@pytest.mark.parametrize("idle", [TTL + 1, 19 * MINUTE])
@pytest.mark.parametrize(
    "settings", [{}, {"acl_down_policy": "async-cache"}, {"server": True}, {"acl_ttl": 0}], ids=str
)
def test_only_the_tokens_that_changed_are_refused(idle, settings):
    east = Datacenter(a="7", b="8", c="9")

    async def story(passes):
        assert all([await passes(token) for token in "abc"])
        await asyncio.sleep(MINUTE + 1)
        del east.versions["b"]
        east.versions["c"] = "10"
        await asyncio.sleep(idle)
        east.is_down = True
        assert [await passes(token, 0) for token in "abc"] == [True, False, False]
        assert [await passes(token) for token in "abc"] == [True, False, False]

        east.is_down = False
        await asyncio.sleep(TTL)
        assert [await passes(token) for token in "abc"] == [True, False, True]

    play(story, east, **settings)


def test_a_rare_job_survives_a_long_outage_and_the_checks_go_on_after_it():
    east = Datacenter(a="7")

    async def story(passes):
        await passes("a")
        east.is_down = True
        await asyncio.sleep(LONG)
        assert await passes("a")

        east.is_down = False
        del east.versions["a"]
        await asyncio.sleep(TTL + 1)
        east.is_down = True
        assert not await passes("a")

    play(story, east)


def test_the_checks_carry_no_secret_and_end_with_the_last_cached_token():
    east = Datacenter(a="7", b="8")

    async def story(passes):
        for token, version in (("a", 7), ("b", 8)):
            await passes(token)
            del east.versions[token]
            east.requests.clear()
            await asyncio.sleep(LONG)
            assert east.requests == [(f"/v1/internal/acl?versions={version}", "")]

    play(story, east)


def test_many_tokens_are_checked_in_several_requests():
    tokens = {f"t{n}": str(n) for n in range(1, MAX_VERSIONS + 2)}
    east = Datacenter(**tokens)

    async def story(passes):
        assert all([await passes(token) for token in tokens])
        east.versions, east.requests = {"": "0"}, []
        await asyncio.sleep(TTL + 1)
        assert len(east.requests) == 2
        east.is_down = True
        assert not any([await passes(token) for token in tokens])

    play(story, east)


@pytest.mark.parametrize("policy", ["allow", "deny"])
def test_other_policies_need_no_checks(policy):
    east = Datacenter(a="7")

    async def story(passes):
        await passes("a")
        await asyncio.sleep(LONG)
        assert len(east.requests) == 1

    play(story, east, acl_down_policy=policy)


def test_if_the_checks_are_refused_only_a_token_in_steady_use_survives():
    east = Datacenter(steady="7", idle="8")

    async def story(passes):
        await passes("idle")
        east.refuses_checks = True
        del east.versions["idle"]
        for minute in range(0, 50, 5):
            east.is_down = minute >= 15
            assert await passes("steady")
            await asyncio.sleep(5 * MINUTE)
        assert not await passes("idle")

    play(story, east)


def test_a_server_forgets_its_cache_while_it_leads():
    east, stores = Datacenter(a="7"), [None]

    async def story(passes):
        await passes("a")
        stores[0], east.is_down = object(), True
        await asyncio.sleep(TTL + 1)
        stores[0] = None
        assert not await passes("a")

    play(story, east, lambda: stores[0], server=True)


async def test_the_server_names_the_versions_that_are_outdated():
    acls = {"acl_datacenter": "dc1", "acl_master_token": "master"}
    async with server("one", "dc1", KEY, bootstrap=True, **acls) as one:

        async def save(token, name=""):
            body = json.dumps({"ID": token, "Name": name}).encode()
            assert (await one.put("/v1/acl/update?token=master", body)).status == 200

        async def outdated():
            answer = await one.get(f"/v1/internal/acl?versions={','.join(tokens)}")
            return [tokens[version] for version in answer.json["outdated"].split(",") if version]

        await asyncio.gather(*map(save, "abc"))  # one commit
        tokens = {
            (await one.get(f"/v1/internal/acl?token={token}")).json["version"]: token
            for token in ("a", "b", "c", "anonymous")
        }
        assert await outdated() == []
        await one.put("/v1/acl/destroy/b?token=master")
        assert await outdated() == ["b"]
        await save("c", "renamed")
        await save("anonymous")
        assert await outdated() == ["b", "c", "anonymous"]
        assert (await one.get("/v1/internal/acl?versions=x,-1")).json["outdated"] == "x,-1"
