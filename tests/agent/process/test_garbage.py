"""The agent collects garbage less often, but never lets much of it wait."""

import gc

import pytest

from agent.process.garbage import PYTHONS_THRESHOLDS, YOUNG_OBJECTS, collect_less_often


@pytest.mark.skipif(not PYTHONS_THRESHOLDS[2], reason="this Python collects in small steps")
def test_collections_are_rare_and_the_middle_generation_stays_small():
    usual, generations = gc.get_threshold(), []

    def note(phase, info):
        if phase == "start":
            generations.append(info["generation"])

    gc.collect()
    gc.callbacks.append(note)
    try:
        collect_less_often()
        kept = [[] for _ in range(9 * YOUNG_OBJECTS // 2)]
    finally:
        gc.callbacks.remove(note)
        gc.set_threshold(*usual)

    assert kept
    assert generations == [0, 1, 0, 1]
