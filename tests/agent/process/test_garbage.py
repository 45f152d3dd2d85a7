"""The agent collects garbage less often, but never lets much of it wait."""

import gc

import pytest

from agent.http.crowds import CROWD, FULL_COLLECTIONS
from agent.http.listener import LARGE_BODY
from agent.process.garbage import COLLECTOR, YOUNG_OBJECTS
from tests.support.agents import raw_exchange, running

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not gc.get_threshold()[2], reason="Python collects in small steps"),
]


@pytest.fixture
def usual():
    """Collect less often during the test. Return the thresholds from before."""
    thresholds = gc.get_threshold()
    gc.collect()
    COLLECTOR.collect_less_often()
    yield thresholds
    COLLECTOR.collect_as_usual()


def test_collections_are_rare_and_the_middle_generation_stays_small(usual):
    generations = []

    def note(phase, info):
        if phase == "start":
            generations.append(info["generation"])

    gc.collect()
    gc.callbacks.append(note)
    try:
        kept = [[] for _ in range(9 * YOUNG_OBJECTS // 2)]
    finally:
        gc.callbacks.remove(note)

    assert kept
    assert generations == [0, 1, 0, 1]


@pytest.mark.parametrize("is_chunked", [False, True])
async def test_a_large_body_ends_the_rarer_collections(usual, is_chunked):
    async def fire(size):
        head = b"PUT /v1/event/fire/x HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n"
        chunked = b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%b\r\n0\r\n\r\n"
        form = chunked if is_chunked else b"Content-Length: %d\r\n\r\n%b"
        await raw_exchange(one.port, head + form % (size, bytes(size)))

    async with running() as one:
        await one.put("/v1/event/fire/x", b"small")
        assert gc.get_threshold() != usual

        await fire(LARGE_BODY + 1)

        assert gc.get_threshold() == usual


def test_a_crowd_of_watchers_ends_them_too(usual):
    FULL_COLLECTIONS.count(CROWD)
    during = gc.get_threshold()
    FULL_COLLECTIONS.count(-CROWD)

    assert during[:2] == usual[:2]
    assert gc.get_threshold() == usual
