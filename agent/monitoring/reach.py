"""Which members this agent still reaches: whether it is alone, or in one part of its pool."""

import time
from functools import cached_property

from agent.join_advice import IF_LAST, IF_RETIRED
from agent.monitoring.conclusions import (
    MAX_REFUSAL,
    PARTITION_WINDOW,
    cut_off,
    is_smaller_side,
    machine_answers,
    partition_story,
    refused_join,
)
from agent.monitoring.never_met import recent_callers
from agent.pools.phrases import counted, shorten, some_names
from gossip.events import MemberStatus
from gossip.swim.evidence import Path, State
lazy from agent.monitoring.outages import Finding
lazy from agent.pools.census import Census
lazy from agent.pools.pool import Pool
lazy from gossip.swim.evidence import Change

__all__ = ["Reach", "has_lost_all_peers", "lone_warning", "with_callers", "with_cause"]


def with_cause(finding: Finding, pool: Pool, *, may_name: bool) -> Finding:
    """Add what keeps this agent and others apart although the network works.

    The text of a refusal names members, so without `may_name` only the advice is given.
    """
    reasons, steps = [finding.reason], [finding.next]
    if refusal := pool.seeds.recent_refusal:
        if refusal.dialed:
            story = refused_join("this agent", refusal.dialed, refusal.reason, may_name=may_name)
            if finding.state != "differ":  # those texts only guess, or advise another join
                reasons, steps = [], []
            reasons.insert(0, story.text)
            steps.insert(0, story.next)
        elif may_name:
            text = shorten(refusal.reason, MAX_REFUSAL)
            reasons.insert(0, f"{pool.cluster.config.name} has refused a member. {text}.")
    internals = pool.cluster.internals
    is_retired = internals.directory.is_configured_key_retired  # its holders must stay out
    if internals.ignores_configured_key and not is_retired and finding.state != "differ":
        step = (
            "It switches to that key only if a seed proves a rotation, and logs why one does not."
            " If the key is surely the current one, stop it, put that key first in serf/*.keyring, and"
            " start it (see docs/reference/security.md). To move it to another pool, delete those"
            " files instead."
        )
        reasons.insert(0, "It uses its stored keyring, which lacks the configured key.")
        steps.insert(0, step)
    return finding._replace(reason=" ".join(reasons).rstrip(), next=" ".join(steps).rstrip())


def with_callers(finding: Finding, pool: Pool) -> Finding:
    """Name the callers that a lone agent cannot decrypt. They prove nothing, so its state stays."""
    if not (callers := recent_callers(pool)):
        return finding
    reason = f"It cannot decrypt recent messages from {', '.join(callers)}."
    step = (
        "If those callers are its pool, it has another gossip key: "
        "give it the pool's current key and seeds (see docs/reference/security.md)."
    )
    return finding._replace(
        reason=f"{finding.reason} {reason}".lstrip(), next=f"{step} {finding.next}"
    )


def lone_warning(pool: Pool, *, may_name: bool) -> str:
    """Return a warning if this agent is alone, but should not be. It then agrees with itself."""
    if pool.cluster.count(MemberStatus.ALIVE) > 1:
        return ""
    reason = "It cannot reach its pool." if pool.seeds.isolated else ""
    found = with_cause(Finding("alone", "This agent is alone", reason), pool, may_name=may_name)
    return f"{found.summary} {found.reason} {found.next}".rstrip() if found.reason else ""


def has_lost_all_peers(pool: Pool) -> bool:
    """Whether failures have left this agent `isolated`. It is not if the others have all left."""
    return Reach(pool, pool.history.census()).has_lost_all_peers


class Reach:
    """The reach of this agent at one moment, among the members of a `census`.

    Attributes:
        failures: the last changes of the failed members, without those that announced their stop.
    """

    def __init__(self, pool: Pool, census: Census) -> None:
        self._pool = pool
        self._census = census
        self._own = pool.cluster.config.name
        expected = pool.absences.expected()
        self.failures = [c for c in census.changes_to(State.FAILED) if c.member not in expected]

    @cached_property
    def finding(self) -> Finding | None:
        """That this agent is alone, or that the pool is in parts."""
        return self._isolated() or self._partition()

    @cached_property
    def parts(self) -> list[list[str]]:
        """Our side and the lost side, if many members vanished together; otherwise empty."""
        size = len(self._census.last) - self._census.counts[State.LEFT]
        lost = {change.member for change in cut_off(self.failures, size)}
        if not lost or not self._here:
            return []
        return [self._here, sorted(lost | self._silent)]

    def is_beyond_cut(self, name: str) -> bool:
        """Tell whether a member is on the far side of a partition."""
        return bool(self.parts) and name in self.parts[1]

    @property
    def is_cut_off(self) -> bool:
        """Whether the fault may be on this side, so that the rest of the pool may have a leader."""
        # A machine that still answers shows that its process ended, and that our network works.
        unreachable = self._lost - sum(map(machine_answers, self.failures))
        return (self._is_alone and unreachable > 1) or self._is_on_smaller_side

    @property
    def has_lost_all_peers(self) -> bool:
        """Whether this agent is alone, and some of the others have failed or are silent."""
        return self._is_alone and self._lost > 0

    @cached_property
    def _silent(self) -> set[str]:
        """The members that do not answer, but have not been declared failed yet."""
        running = self._census.changes_to(State.ALIVE, State.SUSPECT, State.LEAVING)
        return {change.member for change in running if self._is_silent(change)}

    def _is_silent(self, last: Change) -> bool:
        return (
            last.after is State.SUSPECT
            or self._pool.cluster.path_to(last.member) is Path.NONE
            or last.at < self._silent_relays.get(last.member, last.at)
        )

    @cached_property
    def _silent_relays(self) -> dict[str, float]:
        """The relays that sent no nack in their last probe, with the time.

        An agent that is cut off probes slowly, and would take minutes to try every member itself.
        """
        cluster = self._pool.cluster
        silent: dict[str, float] = {}
        if not cluster.telemetry().score:  # probes have succeeded since
            return silent
        oldest = time.monotonic() - PARTITION_WINDOW
        for change in self._census.changes_to(State.FAILED, State.SUSPECT):
            case = cluster.case_of(change.member)
            if case and case.probe and change.at >= oldest and not machine_answers(change):
                silent |= dict.fromkeys(case.probe.relays, change.at)
                for name in case.probe.nacks:
                    silent.pop(name, None)
        return silent

    @cached_property
    def _here(self) -> list[str]:
        live = self._census.changes_to(State.ALIVE, State.LEAVING)
        return sorted({change.member for change in live} - self._silent)

    @property
    def _lost(self) -> int:
        return len(self.failures) + len(self._silent)

    @cached_property
    def _is_alone(self) -> bool:
        failed = self.failures
        if self._pool.seeds.isolated:
            if not failed and self._are_others_away:
                return False
            return not (len(failed) == 1 and machine_answers(failed[0]))
        counts = self._census.counts
        if counts[State.FAILED] + counts[State.SUSPECT] < 2 or self._has_answering_peer:
            return False  # the usual case, in which a read must not walk the whole pool
        doubted = self._census.changes_to(State.FAILED, State.SUSPECT)
        if sum(not (one.is_old_failure or machine_answers(one)) for one in doubted) < 2:
            return False
        hides_none = len(self._census.last) == len(self._pool.history.census().last)
        return hides_none and self._here == [self._own]

    @property
    def _has_answering_peer(self) -> bool:
        return any(
            last.after is State.ALIVE and last.member != self._own and not self._is_silent(last)
            for last in self._census.last.values()
        )

    @property
    def _are_others_away(self) -> bool:
        """Whether planned stops explain the silence.

        An agent that has met nobody assumes so only until a member is late, or refuses it.
        """
        cluster = self._pool.cluster
        due = [one.due_at for one in self._pool.absences.expected().values()]
        if not due:
            return False
        refusal = cluster.last_refusal()
        is_refused = refusal is not None and refusal.dialed is not None
        return cluster.internals.has_joined or (min(due) > time.monotonic() and not is_refused)

    @property
    def _is_on_smaller_side(self) -> bool:
        return bool(self.parts) and is_smaller_side(*self.parts)

    def _isolated(self) -> Finding | None:
        if not self._is_alone:
            return None
        seeds = self._pool.seeds.addresses
        loss = (
            f"has lost {counted(self._lost, 'member')}" if self._lost else "cannot reach its pool"
        )
        trying = f" Trying {counted(len(seeds), 'seed')}." if seeds else ""
        step = f"Check the network of {self._own}, then whether the other agents run."
        if seeds and not self._lost and self._pool.history.wan:
            step += f" {IF_RETIRED}."
        elif seeds and not self._lost and self._pool.seeds.is_joining:
            step += f" {IF_LAST}."
        return Finding(
            "isolated",
            f"{self._own} is alone: it {loss}",
            f"Either its network is gone, or it is the only one left.{trying}",
            step,
        )

    def _partition(self) -> Finding | None:
        if not self.parts:
            return None
        here, lost = self.parts
        timeout = self._pool.cluster.config.reconnect_timeout
        if self._is_on_smaller_side:
            headline = f"{self._own} is cut off from {counted(len(lost), 'member')}"
            if others := [name for name in here if name != self._own]:
                headline += f", together with {some_names(others)}"
            return Finding(
                "partition", headline, *partition_story(here, self._own, lost[0], timeout)
            )
        headline = f"The pool is in 2 parts: {len(here)} and {len(lost)} members"
        return Finding("partition", headline, *partition_story(lost, self._own, lost[0], timeout))
