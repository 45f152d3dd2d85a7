"""Campaigns: run one pool per seed under randomly generated faults.

    chaos, under the safety checkers --> calm, under the liveness checks --> story --> result

The seed and the duration determine a run completely, so they are enough to replay a failure.
"""

import random
import re
from collections import Counter
from dataclasses import dataclass, field
from time import perf_counter
from typing import Any
lazy from collections.abc import Callable, Sequence

from simulations.campaign.bursts import with_bursts
from simulations.campaign.calm import Accuracy, Calm
from simulations.campaign.checkers import CHECKERS
from simulations.campaign.checkers.revivals import NoRevival
from simulations.campaign.faults import Faults
from simulations.campaign.moves import with_moves
from simulations.campaign.skipped import has_liar, skipped_invariants
from simulations.campaign.sleepers import with_sleeper
from simulations.campaign.stories.site import play
from simulations.campaign.stories.story import story_of
from simulations.campaign.strangers import reuse_steps
from simulations.plans.maker import MEAN_GAP, Maker
from simulations.plans.plan import Plan, Step
from simulations.plans.protocols import PROTOCOLS
from simulations.world.switches import without
from simulations.world.trace import Trace
from simulations.world.watch import Watch
from simulations.world.world import World
lazy from simulations.world.watch import Checker

__all__ = [
    "COMPLETE_MINUTES",
    "COVERAGE",
    "STORY",
    "Checks",
    "Result",
    "is_from_campaign",
    "plan_of",
    "run_seed",
    "uncovered",
]

SIZES = (1, 2, 3, 5, 8, 16, 32, 64)
WEIGHTS = (1, 3, 4, 5, 5, 3, 2, 1)
"""Small pools find most bugs and are the cheapest to run."""
COVERAGE = {
    "packets_lost": "packets were lost",
    "packets_duplicated": "packets arrived twice",
    "packets_reordered": "packets overtook each other",
    "packets_delayed": "packets were late",
    "packets_cut": "packets ended at a cut or partition",
    "segments_lost": "a TCP connection lost segments",
    "segments_cut": "a cut interrupted a TCP connection",
    "streams_in_pieces": "a TCP stream arrived in pieces",
    "streams_refused": "a TCP connection was refused",
    "streams_timed_out": "a TCP connection timed out",
    "did_partition": "the network was partitioned",
    "seed_lookups_changed": "the seed name gave other addresses",
    "did_cut": "a link was cut",
    "did_kill": "a node was killed",
    "addresses_reused": "a member's address passed to another pool",
    "did_leave": "a node left",
    "did_join": "a node joined a running pool",
    "did_pause": "a node was paused",
    "did_slow": "a node was slow",
    "did_jump": "a clock jumped",
    "did_fire": "a user event was fired",
    "did_tags": "a node changed its tags",
    "did_force_leave": "a failed node was removed by force-leave",
    "did_ask": "a query was asked",
    "disk_writes_failed": "a disk was full when a node wrote to it",
    "disks_damaged": "a node's files were damaged",
    "restarts_with_memory": "a node was restarted with its snapshot",
    "restarts_without": "a node was restarted without its snapshot",
    "keys_rotated": "the encryption key was changed",
    "plaintext_injected": "an encrypted pool was sent plain text",
    "poison_sent": "a node sent false news",
    "suspected": "a node was suspected",
    "declared_dead": "a node was declared dead",
    "early_verdicts": "a killed process was declared dead early",
    "returns_unconfirmed": "a stale state listed a member that had ended",
    "refuted": "a node refuted a suspicion",
    "stalls": "a node noticed that it had been stopped",
    "probes_failed": "a probe failed",
    "names_moved_by_id": "a member moved to a new address with its node ID",
    "name_conflicts": "two nodes had the same name",
    "failures_restored": "a node listed a failure from its snapshot",
    "failures_learned": "a node listed a failure that another member knew",
    "failures_ended_elsewhere": "a node learned that a failed member had been removed",
    "killed_after_failure": "a node was killed and restarted after a failure",
    "left_and_returned_after_failure": "a node left and restarted after a failure",
    "joined_after_failure": "a node joined after a failure",
    "forced_during_absence": "a failed member was forced to leave while a node was down",
    "pruned_during_absence": "a failed member was pruned while a node was down",
    "events_duplicate": "an event reached a node again",
    "events_pulled": "a node pulled an event that it lacked",
    "events_missed": "a node was told of events that it missed",
    "large_events_pulled": "a node pulled a large event",
    "receipts_complete": "all receipts of an event were good",
    "receipts_handled": "a receipt said that a handler succeeded",
    "receipts_running": "a receipt said that a handler still ran",
    "receipts_failed": "a receipt said that a handler failed",
    "receipts_pending": "a receipt said that the event had not arrived",
    "receipts_down": "a failed member gave no receipt",
    "receipts_unsupported": "a member without the mark gave no receipt",
    "newcomers_dialing": "a new member dialed the pool",
    "newcomers_dialed": "the pool dialed a new member",
    "newcomers_met_first": "two new members met each other first",
    "returns_with_files": "a library member returned with its files",
    "returns_without_files": "a library member returned without files",
    "fired_by_wrong_clocks": "a member with a wrong clock fired an event",
    "clocks_set": "a wrong clock was set",
    "unsynced_data_dropped": "a power cut dropped unsynced data",
    "forced_after_outage": "most members lost power and were forced to leave",
    "events_owed": "a confirmed event was due at a library member",
}
"""The situations that a complete campaign must exercise, by counter name."""
COMPLETE_MINUTES = 300.0
"""Total virtual minutes from which full coverage is required. A default campaign has this many."""
TRACE_LINES = 40
STORY = "story"
"""The profile of a result whose plan passed, and whose story failed."""


@dataclass
class Result:
    """The result of one seed."""

    seed: int
    nodes: int
    minutes: float
    profile: str
    violations: list[str] = field(default_factory=list)
    trace: list[str] = field(default_factory=list)
    """The last lines before the first violation."""
    covered: Counter[str] = field(default_factory=Counter)
    transitions: int = 0
    packets: int = 0
    node_seconds: float = 0.0
    wall_seconds: float = 0.0
    times: dict[str, float] = field(default_factory=dict)
    """Seconds until each liveness invariant held."""
    digest: str = ""
    replay: str = ""
    """The command that replays the run."""
    skipped_invariants: list[str] = field(default_factory=list)
    """Those that cannot be checked with this plan."""

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serialisable dict."""
        found = {name: getattr(self, name) for name in self.__dataclass_fields__}
        return found | {"covered": dict(self.covered)}


def plan_of(seed: int, minutes: float) -> tuple[Plan, str]:
    """Generate a seed's plan. Return it with the name of its fault profile."""
    rng = random.Random(f"plan {seed}")
    nodes = rng.choices(SIZES, WEIGHTS)[0]
    profile = rng.choice(("mixed", "mixed", "mixed", "network", "processes", "keys", "poison"))
    seconds = minutes * 60.0
    settings: dict[str, Any] = {
        "dead_node_reclaim_time": rng.choice((0.0, 30.0)),
        "reconnect_timeout": rng.choice((24 * 3600.0, 120.0)),
        "udp_buffer_size": rng.choice((1400, 1400, 65507)),
        "tags": rng.choice(({}, {"role": "web", "dc": "one"})),
    }
    settings["tombstone_timeout"] = settings["reconnect_timeout"]
    if nodes <= 8 and rng.random() < 0.2:
        settings["compress"] = True
    makers = _MAKERS[profile]
    steps: list[Step] = []
    at = 10.0
    while at < seconds - 5:
        make = getattr(Maker, rng.choice(makers))
        steps.append(make(rng, at, nodes, bool(settings["dead_node_reclaim_time"])))
        at += rng.expovariate(1 / MEAN_GAP)
    if profile in {"mixed", "processes"}:
        steps = sorted([*steps, *reuse_steps(seed, nodes, seconds)], key=lambda step: step.at)
        steps += _seed_name_changes(random.Random(f"seed name {seed}"), seconds)
    encrypted = profile == "keys" or rng.random() < 0.3
    plan = Plan(
        name=f"seed {seed}",
        nodes=nodes,
        seconds=seconds,
        settings=settings,
        encrypted=encrypted,
        allow_no_effect=True,
        steps=tuple(steps),
    )
    return with_sleeper(with_bursts(with_moves(plan, seed), seed), seed), profile


def is_from_campaign(plan: Plan) -> bool:
    """Whether `plan_of` made this plan, of which steps may have been removed."""
    has_expectations = any(step.has_verdicts or step.when for step in plan.steps)
    is_named_so = re.fullmatch(r"seed -?\d+", plan.name) is not None
    is_edited = has_expectations or plan.is_baseline or plan.joined
    return is_named_so and plan.allow_no_effect and not is_edited


def _seed_name_changes(rng: random.Random, seconds: float) -> list[Step]:
    """Draw changes of the seed name. Nodes that start meanwhile may form pools of their own."""
    steps, at = [], 0.0
    while (at := at + rng.expovariate(1 / 120)) < seconds:
        nodes, count = rng.choice(("", "last:1", "last:2")), rng.choice((1, 3, 300))
        lasts = rng.uniform(10, 120)
        steps.append(Step(at=at, do="seed_name", nodes=nodes, count=count, seconds=lasts))
    return steps


_NETWORK = ("loss", "duplicate", "reorder", "delay", "cut", "partition", "fire", "tags")
_PROCESSES = (
    "kill", "restart", "restart", "leave", "join", "pause", "slow", "jump", "fire", "tags",
    "force_leave", "ask", "disk_full", "disk_damage",
)  # fmt: skip
_MAKERS = {
    "mixed": _NETWORK + _PROCESSES,
    "network": _NETWORK,
    "processes": _PROCESSES,
    "keys": ("rotate_key", "plaintext", "restart", "kill", "fire", "pause", "loss"),
    "poison": ("poison", "poison", "fire", "loss", "pause", "restart"),
}


def run_seed(
    seed: int, minutes: float, *, on_progress: Callable[[str], None] = lambda _step: None
) -> Result:
    """Run one seed: its plan's chaos and calm, and then its story."""
    plan, profile = plan_of(seed, minutes)
    exactly = str(minutes).removesuffix(".0")
    replay = f"gossip simulate campaign --replay {seed} --minutes {exactly}"
    result = run_plan(plan, seed, profile=profile, replay=replay, on_progress=on_progress)
    if not result.violations:
        _add_story(result)
    return result


def _add_story(result: Result) -> None:
    story = story_of(result.seed)
    outcome = play(story, result.seed)
    result.covered.update(outcome.covered)
    if outcome.violations:
        result.violations, result.trace = outcome.violations, outcome.log[-TRACE_LINES:]
        result.profile, result.nodes = STORY, len(story.names)


def run_plan(
    plan: Plan,
    seed: int,
    *,
    profile: str = "plan",
    replay: str = "",
    on_progress: Callable[[str], None] = lambda _step: None,
) -> Result:
    """Run a plan under all checkers, then the calm phase.

    `profile` and `replay` are copied to the result. `on_progress` receives a progress message every
    virtual second.
    """
    checks = Checks(plan, seed, profile=profile, replay=replay)
    world = World(seed, trace=checks.trace, watch=checks.watch)
    faults = Faults(world, plan, random.Random(f"choices {seed}"))
    with without(PROTOCOLS[plan.protocol]):
        faults.begin()
        begin = world.now
        end = begin + plan.seconds
        while world.now < end and not checks.watch.violations:
            on_progress(f"second {world.now - begin:.0f} of {plan.seconds:.0f}")
            before = world.now
            world.run_to(min(world.now + 1.0, end))
            checks.count_time(world, before)
        on_progress("waiting for calm")
        checks.run_calm(faults)
    checks.conclude(faults)
    return checks.result


class Checks:
    """The invariants of one run. Give its world `watch` and `trace`, and `conclude` in the end."""

    def __init__(self, plan: Plan, seed: int, *, profile: str = "plan", replay: str = "") -> None:
        self._started = perf_counter()
        skipped = skipped_invariants(plan)
        every: tuple[type[Checker], ...] = (*CHECKERS, Accuracy)
        if not is_from_campaign(plan):  # other plans may delay gossip until it revives a member
            every = tuple(one for one in every if one is not NoRevival)
        checkers = [one for one in every if one.invariant not in skipped]
        self.watch = Watch(checkers, honest=not has_liar(plan))
        self.trace = Trace()
        self.result = Result(
            seed, plan.nodes, plan.seconds / 60, profile, replay=replay, skipped_invariants=skipped
        )

    @property
    def has_calm(self) -> bool:
        """Whether liveness can be checked: the plan allows it, and no invariant has broken."""
        return not self.result.skipped_invariants and not self.watch.violations

    def count_time(self, world: World, since: float) -> None:
        """Add the time that the running nodes have been simulated."""
        self.result.node_seconds += len(world.running()) * (world.now - since)

    def run_calm(self, faults: Faults, on_converged: Callable[[], None] = lambda: None) -> None:
        """Run the calm phase, if the run has one. See `Calm.run`."""
        if self.has_calm:
            since = faults.world.now
            calm = Calm(self.watch, faults, random.Random(f"calm {self.result.seed}"))
            calm.run(on_converged)
            self.result.times = calm.times
            self.count_time(faults.world, since)

    def conclude(self, faults: Faults) -> None:
        """Complete `result`."""
        world = faults.world
        result = self.result
        for host in world.hosts.values():
            world.covered.update(host.node.stats)
        result.covered = world.covered
        result.violations = [str(found) for found in self.watch.violations]
        if self.watch.violations:
            first = self.watch.violations[0]
            result.trace = self.trace.around(first.at, first.names, TRACE_LINES, keys=faults.keys())
        result.transitions = self.watch.transitions
        result.packets = world.packets_sent
        result.digest = self.trace.digest()
        result.wall_seconds = perf_counter() - self._started

    def conclude_unchecked(self, trace: Trace, covered: Counter[str], seconds: float) -> None:
        """Complete `result` for a run of whole agents, which has no world to watch."""
        result = self.result
        result.covered = covered.copy()
        result.packets = trace.length
        result.node_seconds = result.nodes * seconds
        result.digest = trace.digest()
        result.wall_seconds = perf_counter() - self._started


def uncovered(results: Sequence[Result]) -> list[str]:
    """Return the `COVERAGE` counters that stayed zero in every run."""
    total: Counter[str] = Counter()
    for result in results:
        total.update(result.covered)
    return [name for name in COVERAGE if not total[name]]
