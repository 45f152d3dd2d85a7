"""Find the steps of a plan that are certain to have no effect, without running it.

The steps are followed in order, with what is known of each node: it runs, it is stopped, or either
may be true, as after ``kill random:1``. Likewise, a node has one of several possible sets of tags.
Whatever depends on chance or timing is left to the run, and a step with ``when`` may begin at any later time.
The same knowledge keeps the faults of ``[chaos]`` out of the way of the plan's own steps.
"""

from dataclasses import dataclass, replace
from math import inf
from random import Random
from typing import Final
lazy from collections.abc import Iterable, Iterator, Mapping

from simulations.plans.chaos import ON_PROCESSES, START_TIME, draw
from simulations.plans.steps import (
    WAN,
    NoEffectError,
    count_in,
    datacenters_in,
    has_tags,
    is_counted,
    names_in,
    select,
    tag_in,
    tags_text,
)
lazy from simulations.plans.chaos import DrawnFault, Spared
lazy from simulations.plans.plan import Plan, Step

__all__ = ["check_effects", "faults_of", "takes_stopped_nodes", "with_faults"]

_ALSO_STOPPED: Final = frozenset(
    {
        "restart", "reuse_address", "disk_full", "disk_damage", "cut", "partition", "delay",
        "expect", "run",
    }
)  # fmt: skip
"""Actions that also affect a stopped node in ``nodes``."""


def check_effects(plan: Plan) -> None:
    """Raise NoEffectError, with a line for each step that is certain to miss its nodes."""
    if plan.allow_no_effect:
        return
    nodes = _Nodes(plan)
    errors = []
    for number, step in sorted(enumerate(plan.steps), key=lambda item: item[1].at):
        name = f"{step.display_name(number)} ({step.do} at {step.at:g} s)"
        if why := nodes.objection(step):
            errors.append(f"{name} cannot work: {why}")
        else:
            nodes.apply(step)
    if errors:
        raise NoEffectError("\n".join(errors))


def faults_of(plan: Plan, seed: int) -> list[DrawnFault]:
    """Draw the faults of a plan's ``[chaos]``, if it has one."""
    if (chaos := plan.chaos) is None:
        return []
    names = plan.names
    for program in plan.programs:
        if program.name == chaos.program:
            names = sorted(set(names).intersection(plan.nodes_of(program)))
    nodes = list(dict.fromkeys(select(chaos.nodes, names, (), Random(f"nodes {seed}"))))
    end_early = chaos.end_early
    if end_early is None:  # The default is fixed, because it decides the faults that a seed draws.
        end_early = bool(plan.workload or chaos.program)
    faults = draw(
        seed,
        nodes,
        chaos.faults,
        chaos.start,
        chaos.until,
        others=sorted(set(plan.names).difference(nodes)),
        spared=[*_spared(plan), *_program_stopped(plan, chaos.program)],
        end_early=end_early,
    )
    return [fault.aimed_at(chaos.program) for fault in faults] if chaos.program else faults


def with_faults(plan: Plan, faults: Iterable[DrawnFault]) -> Plan:
    """Return an ordinary plan with these faults. The plan's own steps keep their indexes.

    Its network depends on the faults that could be drawn, not on those that were. Otherwise
    programs with fixed ports would collide on 127.0.0.1 in some runs of a search.
    """
    drawn = [step for fault in faults for step in fault.steps()]
    network = plan.network
    if plan.chaos and not ON_PROCESSES.issuperset(plan.chaos.faults):
        network = "isolated"
    return replace(plan, chaos=None, network=network, steps=(*plan.steps, *drawn))


def _program_stopped(plan: Plan, program: str) -> Iterator[Spared]:
    """Yield when the plan's own steps may have killed `program`, so that it cannot be hit."""
    restarts = [step for step in plan.steps if step.do == "restart" and step.program == program]
    for kill in plan.steps:
        if program and kill.do == "kill" and kill.program == program:
            for name in _named(plan, kill.nodes) or plan.names:
                starts = [
                    step.at
                    for step in restarts
                    if step.at > kill.at
                    and not (step.when or kill.when)
                    and (step.nodes == "all" or name in _named(plan, step.nodes))
                ]
                yield name, kill.at, min(starts, default=inf) + START_TIME


def _named(plan: Plan, selector: str) -> list[str]:
    """Return the nodes that a selector names, itself or by their datacenter."""
    if datacenters_in(selector):
        return select(selector, plan.names, (), Random(0))
    return names_in(selector)


def _spared(plan: Plan) -> Iterator[Spared]:
    """Yield when the plan's own steps need a node to run, or may have stopped it."""
    nodes, steps = _Nodes(plan), sorted(plan.steps, key=lambda step: step.at)
    for number, step in enumerate(steps, 1):
        last = step.when.deadline(step.at, plan.seconds) + step.when.delay if step.when else step.at
        yield from ((name, step.at, last + START_TIME) for name in nodes.needed_by(step))
        nodes.apply(step)
        until = steps[number].at + START_TIME if number < len(steps) else inf
        yield from ((name, step.at, until) for name in nodes.maybe_stopped())


@dataclass(frozen=True, slots=True)
class _Selection:
    certain: set[str]
    possible: set[str]
    """Includes `certain`."""


class _Nodes:
    """What is known of a plan's nodes before a step."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._places = {program.name: set(plan.nodes_of(program)) for program in plan.programs}
        self._runs: dict[str, bool | None] = dict.fromkeys(plan.names, True)
        """By name, in the order of the first start. None if it may be running or stopped."""
        self._killed_programs: set[str] = set()
        self._tags: dict[str, list[Mapping[str, str]]] = {}
        """The possible tags of each node that a ``tags`` step may have selected."""
        self._unsettled: set[str] = set()
        """The nodes that a waiting step may start or stop at any time."""
        self._late_tags: dict[str, list[Mapping[str, str]]] = {}
        """The tags that a waiting step may set at any time."""

    def objection(self, step: Step) -> str:
        """Say why a step is certain to miss its nodes. Empty if it may work."""
        if step.revives_program and step.program in self._killed_programs:
            return ""
        if step.when:
            return self._objection_to_waiting(step)
        for key, selector, found in self._selections(step):
            if not found.possible:
                reason = "no node is stopped" if _is_dead(selector) else "none is running"
                reason = "it has not joined yet" if names_in(selector) else reason
                reason = "none has that tag by then" if tag_in(selector) else reason
                return f"{key} = {selector!r} selects no node, because {reason}"
            needs_running = key == "nodes" and _needs_running(step)
            if needs_running and (_is_dead(selector) or not self._may_run(found.possible)):
                return f"{key} = {selector!r} selects no running node"
            if count_in(selector) > len(found.possible):
                return f"{key} = {selector!r} can select at most {len(found.possible)}"
        if step.where and not self._with_tags(step.where, self._runs).possible:
            return f"where selects no node, because none has {tags_text(step.where)} by then"
        if step.splits_nodes and self._is_one_sided(step):
            return f"nodes = {step.nodes!r} leaves all running nodes on one side"
        return ""

    def _objection_to_waiting(self, step: Step) -> str:
        """Only the selection of its nodes is known, because that happens at its ``at``."""
        if not (is_counted(step.nodes) or tag_in(step.nodes)):
            return ""
        found = len(self._select(step.nodes, step.program, step.pool).possible)
        if found >= count_in(step.nodes):
            return ""
        return (
            f"nodes = {step.nodes!r} can select at most {found} at {step.at:g} s. "
            "A step that waits selects its nodes at its at"
        )

    def apply(self, step: Step) -> None:
        """Note which nodes a step starts or stops, or whose tags it sets."""
        if step.when:
            self._apply_waiting(step)
        else:
            self._apply_now(step)
        self._runs |= dict.fromkeys(sorted(self._unsettled))

    def _apply_waiting(self, step: Step) -> None:
        names = (
            {*names_in(step.nodes), *self._targets(step).possible}
            if step.nodes or step.nodes_from
            else set()
        )
        if step.do == "tags":
            for name in names:
                self._late_tags.setdefault(name, []).append(step.tags)
        elif step.do == "kill" and step.program:
            self._killed_programs.add(step.program)
        elif step.do in {"join", "kill", "restart", "leave", "reuse_address"} and not step.program:
            self._unsettled |= names

    def _apply_now(self, step: Step) -> None:
        if step.do == "join":
            self._runs |= dict.fromkeys(step.names(), True)
        elif step.do == "tags":
            found = self._targets(step)
            for name in self._may_run(found.possible):
                is_certain = name in found.certain and self._runs[name]
                former = [] if is_certain else self._possible_tags(name)
                self._tags[name] = [*former, step.tags]
        elif step.do == "kill" and step.program:
            self._killed_programs.add(step.program)
        elif step.do in {"kill", "restart", "leave", "reuse_address"} and not step.program:
            found = self._targets(step)
            runs = step.do == "restart"
            at_once = step.do in {"kill", "restart"}  # a leaving node runs on for a while
            for name in found.possible:
                if self._runs[name] != runs:
                    self._runs[name] = runs if at_once and name in found.certain else None

    def needed_by(self, step: Step) -> set[str]:
        """Return the nodes that must not have been stopped, or the step would do something else."""
        needs_all = step.splits_nodes or step.do in {"join", "rotate_key"}
        needed = set(self._runs if needs_all else ())
        if step.nodes_from:
            needed.update(self._runs)
        for _, selector, found in self._selections(step):
            kind, _, count = selector.partition(":")
            if kind == "dead":
                needed.update(self._runs)
            elif kind == "random" or (kind == "all" and step.do == "expect"):  # any will do
                needed.update(sorted(found.possible)[: int(count or 1)])
            else:
                needed |= found.possible
        return needed

    def maybe_stopped(self) -> list[str]:
        """Return the nodes that are not certain to run."""
        return [name for name, runs in self._runs.items() if not runs]

    def _selections(self, step: Step) -> Iterator[tuple[str, str, _Selection]]:
        """Yield the field, the selector and the result of each selection that a step depends on."""
        keys = ["nodes", "alive", "failed", "left"]
        if step.is_one_way or step.do == "force_leave":
            keys.append("to")
        for key in () if step.do in {"join", "seed_name"} else keys:
            if selector := getattr(step, key):
                yield key, selector, self._select(selector, step.program, step.pool)

    def _targets(self, step: Step) -> _Selection:
        """Return the nodes that a step affects. A command may print any of them."""
        if step.nodes_from:
            return _Selection(set(), set(self._runs))
        return self._select(step.nodes)

    def _select(self, selector: str, program: str = "", pool: str = "") -> _Selection:
        """Resolve a selector as `simulations.plans.steps.select` will."""
        known = [name for name in self._runs if not program or name in self._places[program]]
        if pool == WAN:
            known = self._plan.server_names
        if datacenters_in(selector):
            members = set(select(selector, known, (), Random(0)))
            return _Selection(members, members)
        if tag := tag_in(selector):
            return self._with_tags(tag, known)
        if names := set(names_in(selector)):
            return _Selection(names.intersection(known), names.intersection(known))
        kind, _, count = selector.partition(":")
        wanted = kind != "dead"
        possible = [name for name in known if self._runs[name] in {wanted, None}]
        certain = {name for name in possible if self._runs[name] is not None}
        number = int(count or 1)
        if kind == "all" or number >= len(possible):
            return _Selection(certain, set(possible))
        if kind in {"first", "last"} and len(certain) == len(possible):
            chosen = set(possible[:number] if kind == "first" else possible[-number:])
            return _Selection(chosen, chosen)
        return _Selection(set(), set(possible))

    def _possible_tags(self, name: str) -> list[Mapping[str, str]]:
        given = self._tags.get(name, [self._plan.settings.get("tags", {})])
        given = [*given, *self._late_tags.get(name, ())]
        # The gossip core has no servers, so there every node takes a role.
        return [*given, *(own for one in given if (own := self._plan.tags_on(name, one)) != one)]

    def _with_tags(self, wanted: Mapping[str, str], names: Iterable[str]) -> _Selection:
        found = _Selection(set(), set())
        for name in names:
            matches = [has_tags(tags, wanted) for tags in self._possible_tags(name)]
            if any(matches):
                found.possible.add(name)
            if all(matches):
                found.certain.add(name)
        return found

    def _may_run(self, names: set[str]) -> set[str]:
        return {name for name in names if self._runs[name] is not False}

    def _is_one_sided(self, step: Step) -> bool:
        """Whether a partition separates no running nodes, also none that start while it lasts."""
        inside = self._targets(step)
        everybody = set(self._runs)
        end = step.at + (step.seconds or inf)
        during = [other for other in self._plan.steps if other.when or step.at <= other.at <= end]
        if any(other.do == "join" for other in during):
            return False
        restarts = any(other.do == "restart" and not other.program for other in during)
        running = everybody if restarts else self._may_run(everybody)
        if running <= inside.certain or (step.nodes == "all" and not restarts):
            return True
        return not step.to and not running & inside.possible


def takes_stopped_nodes(step: Step) -> bool:
    """Whether ``dc:`` and ``tag:`` in a step's ``nodes`` also select stopped nodes."""
    return not (step.has_verdicts or _needs_running(step))


def _is_dead(selector: str) -> bool:
    return selector.partition(":")[0] == "dead"


def _needs_running(step: Step) -> bool:
    """Whether a step misses the stopped nodes in its ``nodes``."""
    if step.is_lossy_link:
        return False
    return step.do not in _ALSO_STOPPED or _on_program(step)


def _on_program(step: Step) -> bool:
    """Whether a step is a fault of the processes of one program."""
    return bool(step.program) and step.do in {"kill", "pause", "restart"}
