"""The settings of the event log."""

import pytest

from agent.config.rules import MAX_EVENT_RETENTION, MIN_EVENT_LOG_SIZE
from gossip.config import Config
from gossip.errors import ConfigError
from tests.support.agents import agent_config


@pytest.mark.parametrize(
    ("key", "limit", "step", "problem"),
    [
        ("event_retention", 0.0, -1, "-1s is not between 0 and 8784h0m0s"),
        ("event_retention", MAX_EVENT_RETENTION, 1, "8784h0m1s is not between 0 and 8784h0m0s"),
        ("event_log_size", MIN_EVENT_LOG_SIZE, -1, "1023 is not between 1024 and 1073741824 bytes"),
    ],
)
def test_the_limits_are_the_librarys_in_the_settings_units(key, limit, step, problem):
    assert getattr(agent_config(**{key: limit}).gossip_config("id"), key) == limit
    with pytest.raises(ConfigError, match=f"{key}: {problem}"):
        agent_config(**{key: limit + step})
    with pytest.raises(ConfigError, match=key):
        Config.lan("one", **{key: limit + step})
