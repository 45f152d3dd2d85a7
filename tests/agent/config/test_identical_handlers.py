"""The warning about handlers that are defined twice."""

import pytest

from agent.decode import Body
from agent.model.watches import watch_definition
from tests.support.agents import agent_config


def warnings(**settings):
    return [text for text in agent_config(**settings).warnings() if "identical" in text]


@pytest.mark.parametrize(
    ("entry", "events"),
    [("user:deploy=TOKEN=secret ./deploy", "'user:deploy'"), ("./run secret", "all events")],
)
def test_identical_handlers_are_named_by_their_events(entry, events):
    (warning,) = warnings(event_handlers=(entry, "user:deploy=other", entry))

    assert f"2 identical handlers for {events}," in warning
    assert "secret" not in warning


def test_identical_watches_are_named_without_their_url_or_token():
    http = {"handler_type": "http", "http_handler_config": {"path": "http://localhost/secret"}}
    definition = {"type": "event", "name": "deploy", "token": "secret"} | http

    (warning,) = warnings(watches=tuple(watch_definition(Body(definition)) for _ in range(3)))

    assert "3 identical event watches for 'deploy'" in warning
    assert "secret" not in warning


def test_one_command_for_two_events_gets_no_warning():
    assert warnings(event_handlers=("user:a=./run", "user:b=./run")) == []
