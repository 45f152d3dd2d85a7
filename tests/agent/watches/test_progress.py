"""Change detection and request pacing of watches."""

import json
import uuid
from typing import Any

import pytest

from agent.decode import Body
from agent.model.watches import watch_plan
from agent.watches.feed_progress import FeedProgress
from agent.watches.pacing import NO_PROGRESS, POLL
from agent.watches.progress import MAX_RETRY, AnswerError, News, Progress

SLOW = 5.0


def progress(kind: str = "nodes") -> Progress:
    return Progress(watch_plan(Body({"type": kind})), wait=60)


def take(one: Progress, index: int, value: Any, elapsed: float = SLOW) -> Any:
    """The value of the news in an answer, or None."""
    news = one.answered(index, json.dumps(value).encode(), elapsed)
    return None if news is None else news.value


def event(number: int) -> dict[str, Any]:
    return {"ID": str(uuid.UUID(int=number)), "Name": "x"}


# Every list


def test_the_first_answer_is_news_even_when_it_is_empty() -> None:
    one = progress()
    assert one.target() == "/v1/catalog/nodes"
    assert one.answered(7, b"[ ]", SLOW) == News(7, [], b"[]\n")
    assert one.target() == "/v1/catalog/nodes?index=7&wait=60s"


def test_only_changed_content_is_news_regardless_of_the_index() -> None:
    one = progress()
    assert take(one, 7, [1]) == [1]
    assert take(one, 7, [1]) is None
    assert take(one, 8, [1]) is None
    assert take(one, 9, [2]) == [2]
    assert take(one, 10, [1]) == [1]


def test_the_text_is_one_line_of_json_in_utf_8() -> None:
    news = progress().answered(1, b'{"a": ["\\u00fc", "\\ud800"],\n "b": null}', SLOW)
    assert news is not None
    assert news.data.decode() == '{"a":["\u00fc","?"],"b":null}\n'


def test_an_index_that_goes_backwards_is_forgotten() -> None:
    one = progress()
    take(one, 70, [1])
    assert take(one, 5, [2]) == [2]
    assert one.target() == "/v1/catalog/nodes"
    assert take(one, 5, [2]) is None
    assert one.target().endswith("index=5&wait=60s")


def test_a_failure_resets_the_index_without_repeating_the_result() -> None:
    one = progress()
    take(one, 70, [1])
    one.failed()
    assert one.target() == "/v1/catalog/nodes"
    assert take(one, 3, [1]) is None
    assert take(one, 4, [2]) == [2]


def test_retries_back_off() -> None:
    one = progress()
    assert [one.failed() for _ in range(7)] == [5, 20, 45, 80, 125, MAX_RETRY, MAX_RETRY]
    take(one, 1, [])
    assert one.failed() == 5


def test_an_agent_without_an_index_is_asked_every_second() -> None:
    one = progress("members")
    assert take(one, 0, [1]) == [1]
    assert (one.pause, one.target()) == (POLL, "/v1/agent/members")
    assert take(one, 0, [1]) is None


def test_immediate_responses_without_a_new_index_are_throttled() -> None:
    one = progress()
    take(one, 7, [1], elapsed=0)
    assert one.pause == 0
    take(one, 7, [1], elapsed=0)
    assert one.pause == NO_PROGRESS
    take(one, 7, [1], elapsed=SLOW)
    assert one.pause == 0
    take(one, 8, [2], elapsed=0)
    assert one.pause == 0


@pytest.mark.parametrize("kind", ["nodes", "event"])
@pytest.mark.parametrize("body", [b"", b"<html>", b"[" * 100_000, b"\xff"])
def test_invalid_json_is_an_error(kind: str, body: bytes) -> None:
    with pytest.raises(AnswerError, match="not JSON"):
        progress(kind).answered(1, body, SLOW)


# Events


def test_only_new_events_are_delivered() -> None:
    one = progress("event")
    assert take(one, 2, [event(1), event(2)]) == [event(1), event(2)]
    assert take(one, 4, [event(1), event(2), event(3), event(4)]) == [event(3), event(4)]
    assert take(one, 4, [event(1), event(2), event(3), event(4)]) is None


def test_an_empty_event_list_is_delivered_only_initially() -> None:
    one = progress("event")
    assert take(one, 1, []) == []
    assert take(one, 1, None) is None
    assert take(one, 9, [event(1)]) == [event(1)]


def test_a_lower_index_of_events_is_as_good_as_a_higher_one() -> None:
    one = progress("event")
    take(one, 70, [event(1)])
    assert take(one, 5, [event(1), event(2)]) == [event(2)]
    assert one.target() == "/v1/event/list?index=5&wait=60s"


def test_no_event_is_delivered_twice_after_a_failure() -> None:
    one = progress("event")
    take(one, 70, [event(1)])
    one.failed()
    assert one.target() == "/v1/event/list?index=70&wait=60s"
    assert take(one, 71, [event(1), event(2)]) == [event(2)]


def test_all_events_of_a_restarted_agent_are_delivered() -> None:
    one = progress("event")
    take(one, 70, [event(1), event(2)])
    assert take(one, 1, []) is None
    assert take(one, 9, [event(3)]) == [event(3)]


def test_all_events_are_delivered_when_the_last_seen_one_is_gone() -> None:
    one = progress("event")
    take(one, 70, [event(1)])
    assert take(one, 9, [event(8), event(9)]) == [event(8), event(9)]


@pytest.mark.parametrize("value", [{}, 1, [1], [{}], [{"ID": 1}]])
def test_a_malformed_event_list_is_an_error(value: Any) -> None:
    with pytest.raises(AnswerError, match="not a list of events"):
        take(progress("event"), 1, value)


def test_after_a_restart_an_event_may_have_the_id_of_an_earlier_one() -> None:
    one = progress("event")
    assert take(one, 7, [event(1)]) == [event(1)]
    assert take(one, 1, []) is None
    assert take(one, 7, [event(1)]) == [event(1)]


# The feed


def page(cursor: str, *entries: dict[str, Any]) -> dict[str, Any]:
    return {"Entries": [{"Kind": "event"} | entry for entry in entries], "Cursor": cursor}


def following() -> FeedProgress:
    """A watch that has got event 1 from the list."""
    one = FeedProgress(watch_plan(Body({"type": "event"})), wait=60)
    assert one.target() == "/v1/event/feed?after=now"
    assert take(one, 0, page("c0")) is None
    assert take(one, 7, [event(1)]) == [event(1)]
    assert one.target() == "/v1/event/feed?after=c0&limit=256&wait=60s"
    return one


def test_an_event_in_both_the_list_and_the_feed_is_delivered_once() -> None:
    news = following().answered(0, json.dumps(page("c2", event(1), event(2))).encode(), SLOW)
    assert (news.value, news.index) == ([event(2)], 2)


def test_a_second_name_with_a_listed_id_is_delivered():
    second = event(1) | {"Name": "second"}
    assert take(following(), 0, page("c1", second)) == [second]


def test_a_list_is_cut_after_the_last_name_and_id():
    one = progress("event")
    listed = [event(1), event(2), event(1) | {"Name": "second"}]
    assert take(one, 7, listed) == listed
    assert take(one, 9, [*listed, event(3)]) == [event(3)]


def test_an_unknown_cursor_is_a_loss_and_does_not_replay_the_log() -> None:
    one = following()
    assert take(one, 0, page("d1", {"Kind": "gap", "Count": None}, event(5))) is None
    assert (one.missed, one.has_gap, one.target()) == (0, True, "/v1/event/feed?after=now")
    assert take(one, 0, page("d9")) is None
    assert take(one, 9, [event(9)]) == [event(9)]


def test_an_agent_that_no_longer_has_a_feed_is_asked_for_its_list() -> None:
    one = following()
    take(one, 0, page("c2", event(2)))
    assert one.fall_back()
    assert take(one, 3, [event(1), event(2), event(3)]) == [event(3)]
    assert not one.fall_back()
