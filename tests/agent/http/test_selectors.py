"""A parameter that selects something never loses a value in silence."""

import pytest

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("method", "target"),
    [
        ("delete", "/v1/kv/a?recurse&dc=dc1&dc=dc2"),
        ("delete", "/v1/kv/a?dc=&d%63=dc2"),
        ("put", "/v1/kv/a?acquire=x&acquire=y"),
        ("put", "/v1/agent/maintenance?enable=true&enable=false"),
        ("put", "/v1/event/fire/deploy?id=a&id=b"),
    ],
)
async def test_a_second_value_is_refused(one, method, target):
    answer = await one.ask(method.upper(), target)

    assert answer.status == 400
    assert "Given twice with different values" in answer.text


@pytest.mark.parametrize(
    "target", ["/v1/event/list?name=a&name=b", "/v1/agent/services?filter=Port==1&filter=Port==2"]
)
async def test_a_read_warns_of_a_second_value(one, target, caplog):
    answer = await one.get(target)

    assert answer.status == 200
    assert answer.headers["x-gossip-warning"].endswith("only the first counts")
    assert "only the first counts" in caplog.text


@pytest.mark.parametrize(
    "target",
    [
        "/v1/event/list?name=a&name=a",
        "/v1/event/list?name=a&name=",
        "/v1/event/list?wait=1s&wait=2s",
        "/v1/agent/services?tag=a&tag=b&node-meta=a&node-meta=b",
    ],
)
async def test_a_repeat_that_loses_no_selector_is_accepted(one, target):
    answer = await one.get(target)

    assert (answer.status, answer.headers.get("x-gossip-warning")) == (200, None)
