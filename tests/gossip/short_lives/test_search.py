"""The search's seeds, the stories that once failed, and its own guards."""

import pytest

from gossip import Cluster
from tests.gossip.short_lives.calls import CALLS, EXCUSED, METHODS
from tests.gossip.short_lives.draw import BLOCKED_PORTS, ENDINGS, Job, Story, draw
from tests.gossip.short_lives.play import play
from tests.gossip.short_lives.witness import Life, Promise, judge

pytestmark = pytest.mark.slow

SEEDS = range(100)


def alone(*calls, **pool):
    return Story((Job("job-0", calls, "close"),), **pool)


STORIES = {
    "an event before a close": alone("fire"),
    "receipts beside an old failure": alone("deliver", dead=1),
    "queries of a survivor": alone("ask", dead=8, seed=2),
    "a leaver while retain waits for a stalled member": alone("retain_for_a_leaver", seed=1),
    "a leaver while the job's disk writes": Story(
        (Job("job-0", ("deliver_to_a_leaver",), "close", has_files=True),), disk_time=0.02
    ),
    "tags before a close": alone("set_tags"),
    "a force-leave without datagrams": alone("force_leave", dead=1, blocked="UDP from jobs"),
    "a rotation while old failures are fetched": alone(
        "rotate_key", dead=1, loss=0.2, is_encrypted=True, residents=1, seed=1
    ),
}


@pytest.mark.search(seed=[*range(8), 46, 47, 54, 71, 98])
@pytest.mark.parametrize("seed", SEEDS)
def test_each_call_of_a_short_job_has_its_effect_or_the_job_is_warned(seed):
    faults, _ = play(draw(seed))
    assert faults == [], draw(seed)


@pytest.mark.parametrize("name", STORIES)
def test_a_story_that_once_failed_needs_no_warning(name):
    faults, lives = play(STORIES[name])
    assert faults == []
    assert [text for life in lives for text in life.warnings if "closing" in text] == []


@pytest.mark.parametrize(
    ("calls", "warning"),
    [
        (("retain",), "closing with changes of retained events that no other member has confirmed"),
        (("read_retained",) * 2, "could not be fetched, so the list may be outdated"),
    ],
)
def test_a_job_that_cannot_compare_retained_events_is_warned_once(calls, warning):
    job = Job("job-0", calls, "close", has_files=True)
    faults, (life,) = play(Story((job,), blocked="TCP from jobs"))
    assert faults == []
    assert sum(warning in text for text in life.warnings) == 1


def test_each_public_name_of_a_cluster_is_drawn_or_excused():
    excused = " ".join(EXCUSED.values()).split()
    public = [name for name in dir(Cluster) if not name.startswith("_")]
    assert sorted([*METHODS, *excused]) == public


def test_the_seeds_draw_each_call_ending_and_blocked_port():
    stories = [draw(seed) for seed in SEEDS]
    jobs = [job for story in stories for job in story.jobs]
    assert {call for job in jobs for call in job.calls} == set(CALLS)
    assert {job.ending for job in jobs} == set(ENDINGS)
    assert {story.blocked for story in stories} == {"", *BLOCKED_PORTS}


@pytest.mark.parametrize(
    ("received", "is_firm", "warning", "verdicts"),
    [
        (1, False, "", []),
        (0, False, "", ["silent loss, event"]),
        (2, False, "", ["silent loss, event"]),
        (0, False, "names=other,deploy", []),
        (0, False, "names=deploy-2", ["silent loss, event"]),
        (0, True, "names=deploy", ["false success, event"]),
    ],
)
def test_only_a_warning_that_names_an_event_excuses_its_loss(received, is_firm, warning, verdicts):
    promise = Promise("event", "deploy", is_firm=is_firm)
    life = Life("job", may_be_warned=True, promises=[promise], warnings=[warning])
    faults = judge([life], {"resident": {("event", "deploy"): received}})
    assert [fault.partition(":")[0] for fault in faults] == verdicts


def test_a_warning_in_a_healthy_pool_is_a_fault():
    life = Life("job", may_be_warned=False, warnings=["text"])
    assert judge([life], {}) == ["needless warning: job: text"]
