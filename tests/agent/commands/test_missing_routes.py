"""One sentence for a route of ours that the agent lacks, and for no other 404."""

import json

import pytest

from agent.commands.support.client import Client, MissingRouteError
from tests.agent.commands.fake_agent import Answer, member
from tests.agent.commands.own_routes_cases import COMMANDS, SENTENCE

UNKNOWN_PATH = b"Invalid URL path: not a recognized HTTP API endpoint"


@pytest.mark.parametrize("body", [b"", UNKNOWN_PATH], ids=["empty", "worded"])
@pytest.mark.parametrize(("command", "path"), COMMANDS.items(), ids=list(COMMANDS))
def test_each_command_says_the_same(fake, gossip, monkeypatch, tmp_path, *, command, path, body):
    monkeypatch.chdir(tmp_path)
    fake.members = [member("web")]
    fake.answer(path, Answer(404, body))

    code, out, err = gossip(*command.split())

    assert (code, out) == (1, "")
    assert err.partition(": ")[2] == f"the agent at http://{fake.address} {SENTENCE}\n"


def test_a_stream_says_it_too(fake):
    fake.answer("/v1/agent/stream", Answer(404))

    with pytest.raises(MissingRouteError, match=SENTENCE):
        next(Client(fake.address).lines("/v1/agent/stream"))


def test_json_has_the_status(fake, gossip):
    fake.answer("/v1/agent/history", Answer(404))

    assert json.loads(gossip("history", "-format=json").err)["Status"] == 404


@pytest.mark.parametrize(
    ("command", "path", "body", "text"),
    [
        ("explain db", "/v1/agent/members/db/explain", b"Unknown member", 'no member "db"'),
        ("explain web", "/v1/agent/members/web/explain", b"<h1>Gone</h1>", "404 (Gone)"),
        ("event -forget x", "/v1/event/retained/x", b"No retained event", "No retained event"),
        ("top -wan", "/v1/agent/agreement", b"This agent is not in the WAN pool", "WAN pool"),
        ("history", "/v1/agent/history", b"<html><h1>Not Found</h1>", "404 (Not Found)"),
        ("kv get a", "/v1/kv/a", b"", "404 ()"),
    ],
)
def test_any_other_404_keeps_its_meaning(fake, gossip, *, command, path, body, text):
    fake.members = [member("web")]
    fake.answer(path, Answer(404, body))

    code, _, err = gossip(*command.split())

    assert code == 1
    assert text in err
    assert SENTENCE not in err


def test_a_plan_that_does_not_repeat_its_parameters_fires_nothing(fake, gossip):
    fake.answer("/v1/internal/rollout/plan/deploy", Answer.of({"Members": {}}))

    code, _, err = gossip("event", "-batch=1", "-healthy=5s", "deploy")

    assert code == 1
    assert "not the plan of a current gossip-agent" in err
    assert [request.method for request in fake.requests] == ["GET"]
