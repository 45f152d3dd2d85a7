"""The log says why a request got 403. The answer does not."""

import json
import logging

import pytest

from tests.support.agents import running
from tests.support.forwarding import KEY, encrypted, join, server

pytestmark = pytest.mark.slow

ACLS = {"acl_datacenter": "dc1", "acl_default_policy": "deny"}
SERVER = {"server": True, "bootstrap": True, "acl_master_token": "secret-master", **ACLS}
DENIED = "Permission denied"


@pytest.fixture
def denials(caplog):
    caplog.set_level(logging.DEBUG, "agent.http.access_log")
    return lambda: [line for line in caplog.messages if line.startswith("request denied")]


@pytest.mark.parametrize(
    ("method", "target", "missing"),
    [
        ("PUT", "/v1/kv/app/x", '"key:write on app/x"'),
        ("DELETE", "/v1/kv/app/?recurse", '"key:write on all names that start with app/"'),
        ("DELETE", "/v1/kv/?recurse", '"key:write on all names"'),
        ("GET", "/v1/agent/self", '"agent:read on one"'),
        ("GET", "/v1/operator/keyring", "keyring:read"),
        ("GET", "/v1/acl/list", '"a management token"'),
    ],
)
async def test_the_missing_right_is_logged_but_not_answered(denials, method, target, missing):
    async with running(**SERVER) as one:
        answer = await one.ask(method, target)
    assert (answer.status, answer.text) == (403, DENIED)
    (line,) = denials()
    assert line.startswith(f"request denied method={method} url=")
    assert line.endswith(f" status=403 missing={missing}")


@pytest.mark.parametrize(
    ("target", "cause"),
    [
        ("/v1/kv/x?token=secret-unknown", 'reason="ACL not found"'),
        ("/v1/acl/destroy/secret-other", 'missing="a management token"'),
        ("/v1/acl/clone/secret-other?token=secret-master", 'missing="the token to be cloned"'),
    ],
)
async def test_no_token_is_logged(denials, target, cause):
    async with running(**SERVER) as one:
        assert (await one.put(target)).status == 403
    (line,) = denials()
    assert line.endswith(cause)
    assert "secret" not in line


async def test_a_name_from_the_client_stays_one_value(denials):
    async with running(**SERVER) as one:
        body = json.dumps({"Node": 'a\nb" x=%s'}).encode()
        assert (await one.put("/v1/coordinate/update", body)).status == 403
    (line,) = denials()
    assert line.endswith(r'missing="node:write on a b\" x=%s"')


async def test_a_selection_of_unreadable_members_is_logged(denials):
    async with running(**SERVER) as one:
        rules = rb'{"ID": "fires", "Rules": "event \"\" { policy = \"write\" }"}'
        await one.put("/v1/acl/create?token=secret-master", rules)
        assert (await one.put("/v1/event/fire/x?member=one&token=fires")).status == 403
    (line,) = denials()
    assert line.endswith(f'reason="{DENIED}: selecting members needs node read on them"')


@pytest.mark.usefixtures("no_sync")
async def test_a_forwarded_request_is_logged_once(denials):
    async with (
        server("one", "dc1", KEY, bootstrap=True, **ACLS) as one,
        running("web", **ACLS, **encrypted(KEY)) as web,
    ):
        await join(web, one)
        answer = await web.put("/v1/kv/app/x")
    assert (answer.status, answer.text) == (403, DENIED)
    assert [line for line in denials() if "/v1/kv/" in line] == [
        'request denied method=PUT url=/v1/kv/app/x status=403 missing="key:write on app/x"'
    ]
