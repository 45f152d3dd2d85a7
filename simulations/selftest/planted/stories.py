"""Planted bugs of the whole library, each with a short story that exposes it."""

from math import inf
lazy from collections.abc import Callable
lazy from contextlib import ExitStack

from gossip.events import MemberStatus
from gossip.serf.event_log.past import Past
from gossip.serf.upkeep import Upkeep
from gossip.system.syncs import Syncs
from simulations.campaign.stories.site import play
from simulations.campaign.stories.story import Act, Story
from simulations.selftest.planted.experiments import CALM
from simulations.selftest.planted.hunt import Planted
from simulations.selftest.planted.mistakes import nothing, replacing
from simulations.world.hooks import named
lazy from gossip.wire.state import StateSync

__all__ = ["STORY_BUGS"]

_merge = Past.merge


def _replays_if_dialed(
    self: Past, state: StateSync, at: float, *, ignore_old: bool, has_peer: bool
) -> None:
    if has_peer and self.is_new and not ignore_old:
        self.note_contact()
        self.begin_at(0)
    else:
        _merge(self, state, at, ignore_old=ignore_old, has_peer=has_peer)


def _counts_from_contact(self: Past, state: StateSync, at: float, **how: bool) -> None:
    if self.is_new:
        self.begin_join(-inf, at, ignore_old=True)
    _merge(self, state, at, **how)


def _takes_silence_for_an_answer(self: Upkeep, now: float) -> None:
    serf = self._serf
    for name in serf.members.names(MemberStatus.LEAVING):
        if record := serf.membership.table.get(name):
            serf.membership.delegate.notify_answered(record, now)


async def _does_not_wait(*_syncs: Syncs, **_options: float) -> None:
    pass


def _never_syncs(stack: ExitStack) -> None:
    replacing(named(Syncs).request, nothing)(stack)
    replacing(named(Syncs).after, nothing)(stack)


_PAIR = (Act("start", "a"), Act("start", "b"), Act("join", "b", "a", then=3))
_CROWD = [f"x{number}" for number in range(20)]

DIALED = Story((*_PAIR, Act("fire", "a", then=12), Act("start", "c"), Act("join", "a", "c")))
SEED_RETURNS = Story(
    (*_PAIR, Act("kill", "a", then=20), Act("start", "a", then=0), Act("fire", "b"))
)
OUTAGE = Story(
    (
        Act("start", "a"),
        *(act for x in _CROWD for act in (Act("start", x, then=0), Act("join", x, "a", then=0))),
        Act("power_cut", " ".join(_CROWD), then=0),
        Act("force_leave", "a", " ".join(_CROWD)),
    )
)
AFTER_A_RUN = Story(
    (*_PAIR, Act("fire", "a"), Act("fire", "a"), Act("power_cut", "b")), frozenset("ab")
)
ALONE_WITH_IT = Story(
    (
        *_PAIR,
        Act("fire", "a"),
        Act("kill", "b"),
        Act("fire", "a", then=0.15),
        Act("power_cut", "a"),
    ),
    frozenset("ab"),
    sync_time=0.1,
)
"""The power fails just after the confirmation, and only the sender has the event."""
WITHIN_A_SYNC = Story(
    (
        *_PAIR,
        Act("fire", "a"),
        Act("kill", "b"),
        Act("fire", "a", then=0.05),
        Act("power_cut", "a"),
    ),
    frozenset("ab"),
    sync_time=0.1,
)


def _bug(name: str, rule: str, plant: Callable[[ExitStack], None], story: Story) -> Planted:
    return Planted(name, rule, plant, CALM, lambda seed: play(story, seed).violations)


STORY_BUGS = (
    _bug(
        "a dialed newcomer does not skip the past", "E15",
        replacing(named(Past).merge, _replays_if_dialed), DIALED,
    ),
    _bug("the beginning of a run is not synced", "E16", _never_syncs, AFTER_A_RUN),
    _bug("an event is not synced", "E17", _never_syncs, ALONE_WITH_IT),
    _bug(
        "an event is confirmed before its sync", "E17",
        replacing(named(Syncs).wait, _does_not_wait), WITHIN_A_SYNC,
    ),
    _bug(
        "a seed without files counts from its first contact", "E17",
        replacing(named(Past).merge, _counts_from_contact), SEED_RETURNS,
    ),
    _bug(
        "an unanswered leave is undone", "S25",
        replacing(named(Upkeep)._ping_leavers, _takes_silence_for_an_answer), OUTAGE,  # noqa: SLF001
    ),
)  # fmt: skip
