"""The warning about a stalled event loop."""

import pytest

from gossip.driver.stalls import StallLog


@pytest.mark.parametrize(
    ("name", "shown"),
    [("web 1", "web 1"), ("zoë", "zoë"), ("a\nb\x1b[2J\udcff", r"'a\nb\x1b[2J\udcff'")],
    ids=["space", "not ASCII", "unprintable"],
)
def test_only_an_unprintable_name_is_escaped(caplog, name, shown):
    stalls = StallLog(name)
    stalls.note_turn(due=1.0, now=0.0)

    stalls.note_turn(due=None, now=6.0)

    (message,) = caplog.messages
    assert message.startswith(f"the event loop stalled for at least 5.0 s on {shown}; look for")
