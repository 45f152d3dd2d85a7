"""What the commands say about lost queries, redirects and proxy variables."""

import socket

import pytest

from tests.agent.commands.fake_agent import Answer, event

PLAN = "/v1/internal/rollout/plan/deploy"


@pytest.mark.parametrize("flag", ["-where=app=web", "-member=a", "-node=a.", "-service=a", "-dc=*"])
def test_an_event_that_was_fired_without_its_selectors_fails(fake, gossip, flag):
    fake.answer("/v1/event/fire/deploy", Answer.of(event(1)))
    code, _, err = gossip("event", flag, "deploy")
    assert code == 2
    assert "fired at ALL members" in err


def test_a_plan_is_not_used_if_the_agent_gets_no_query(fake, gossip):
    plan = Answer.of({"Members": {}, "Unknown": [], "Agent": "one", "Parameters": []})
    fake.answer(PLAN, plan)
    code, _, err = gossip("event", "-batch=1", "-where=app=web", "deploy")
    assert code == 1
    assert "has lost its query" in err
    assert {request.method for request in fake.requests} == {"GET"}


@pytest.mark.parametrize("command", ["members", "monitor"])
@pytest.mark.parametrize(
    ("location", "shown"),
    [
        ("https://ci:secret@a.test/login?state=secret#secret", "https://a.test/login"),
        ("https://a.test/pool/v1/acl/info/secret", "https://a.test/pool/v1/..."),
        ("/login;session=secret", "/login"),
        ("/" + "x" * 999, "/" + "x" * 199),
    ],
    ids=["login", "path", "session", "long"],
)
def test_a_redirect_is_shown_without_secrets(fake, gossip, command, location, shown):
    fake.answer(f"/v1/agent/{command}", Answer(302, location.encode(), {"Location": location}))
    code, _, err = gossip(command)
    assert code == 1
    assert f"302 (a redirect to {shown}, which is not followed)" in err
    assert "secret" not in err


@pytest.mark.parametrize(
    ("address", "variable", "is_named"),
    [
        ("https://127.0.0.1", "HTTPS_PROXY", True),
        ("https://127.0.0.1", "https_proxy", True),
        ("http://127.0.0.2", "http_proxy", True),
        ("http://127.0.0.1", "http_proxy", False),
    ],
)
def test_a_failed_connection_names_the_unused_proxy(
    gossip, monkeypatch, address, variable, is_named
):
    monkeypatch.delenv(variable.upper(), raising=False)
    monkeypatch.setenv(variable, "http://ci:secret@127.0.0.1:1")
    with socket.socket() as closed:
        closed.bind((address.partition("//")[2], 0))
        code, _, err = gossip("members", f"-http-addr={address}:{closed.getsockname()[1]}")
    assert code == 1
    assert (f"{variable} is set, but is not used" in err) == is_named
    assert "secret" not in err


def test_an_empty_datacenter_fires_nothing(fake, gossip):
    code, _, err = gossip("event", "-datacenter=", "deploy")
    assert (code, fake.requests, "leave the flag out" in err) == (1, [], True)
    assert gossip("event", "deploy").code == 0
    assert "dc" not in fake.requests[0].query
