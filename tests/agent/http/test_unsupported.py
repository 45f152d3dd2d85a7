"""What programs built on Consul see of the features that this agent lacks."""

import pytest

from tests.support.agents import running

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("request_line", "status", "text"),
    [
        ("GET /v1/snapshot?stale", 501, "gossip store copy"),
        ("POST /v1/query", 501, "prepared queries"),
        ("GET /v1/query/web/execute", 501, "/v1/health/service"),
        ("GET /v1/acl/policy/name/p", 501, "gossip acl create"),
        ("DELETE /v1/config/service-defaults/web", 501, "configuration entries"),
        ("GET /v1/agent/connect/ca/leaf/web", 501, "service mesh"),
        ("DELETE /v1/operator/raft/peer?id=1", 501, "gossip force-leave"),
        ("GET /debug/pprof/heap", 501, "pprof"),
        ("GET /v1/snapshots", 404, "Invalid URL path"),
        ("GET /v1/snapshot/x", 404, "Invalid URL path"),
        ("GET /v1/acl/polcy", 404, "Invalid URL path"),
        ("GET /v1/namespaces", 404, "Invalid URL path"),
    ],
)
async def test_a_missing_feature_is_501_and_a_typing_error_404(one, request_line, status, text):
    answer = await one.ask(*request_line.split())
    assert (answer.status, text in answer.text) == (status, True), answer


async def test_consul_debug_is_told_that_there_are_no_profiles():
    async with running(enable_debug=True) as one:
        shown = (await one.get("/v1/agent/self", Host="consul.service.consul:8500")).json
    assert (shown["Config"]["EnableDebug"], shown["DebugConfig"]["EnableDebug"]) == (True, False)
