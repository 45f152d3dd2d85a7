"""Joins a pool: once, until a node answers, and for as long as the cluster runs.

`gossip.joining.seeking` decides what to dial and when. This module supplies lookups, time and log lines.

A whole pool looks each name up about eight times a minute, and a lookup fails after 30 s. A member
that cannot reach its seeds logs its first 40 attempts, and then warns every 15 minutes.
"""

import asyncio
import json
import logging
import os
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from math import inf
lazy from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from gossip.arguments import checked_names
from gossip.config import DEFAULT_PORT
from gossip.delivery.firing import NOT_JOINED
from gossip.errors import JoinError, LimitError, listed
from gossip.joining.isolation import Isolation
from gossip.joining.seeking import WAVE_INTERVAL, Seeker
from gossip.joining.sources import Sources
from gossip.serf.state import Lifecycle
from gossip.swim.addresses.reclaim_name import name_in_use
from gossip.swim.detection.tcp_only import some_of
from gossip.system.discovery.forms import Source, check_seed, shown_seed, split_seed
from gossip.system.interfaces import is_own
from gossip.system.resolve import MAX_RESOLVED, Resolver
from gossip.system.stops import run_steps
from gossip.system.tasks import Tasks
from gossip.system.waiters import Waiters
from gossip.wire.address import join_host_port
lazy from gossip.serf.node import Node
lazy from gossip.swim.exchange import Exchange
lazy from gossip.system.machine import Machine
lazy from gossip.system.resolve import Lookup
lazy from gossip.wire.address import Address

__all__ = ["FIRST_PAUSE", "Joiner"]

logger = logging.getLogger(__name__)

FIRST_PAUSE = 1.0
"""Longest pause after the first failure, in seconds. It doubles with each attempt."""
LOOKUP_WAIT = 1.0
"""Seconds that a round waits for its lookups. A slower one is dialed when it ends."""
RETURN_WAIT = 3.5
"""Seconds that a join waits for the checks of returns. On a LAN, their last ping has timed out by then."""
MAX_SEEDS = 1024
"""Seeds of earlier `retry_join` calls that are kept."""
LOUD_ATTEMPTS = 40
"""Failed attempts that are all warnings. Later ones are debug lines, except one per interval."""
WARNING_INTERVAL = 900.0
"""Seconds between the warnings of a member that stays alone."""
LISTED = 3
"""Seeds or errors in one log line. The rest are counted."""


class _AnswerTimes:
    """When the exchanges of a join were answered. The time of a failed one may be its timeout."""

    def __init__(self) -> None:
        self.latest = -inf

    def note(self, exchange: Exchange, now: float) -> None:
        if exchange.error is None:
            self.latest = now


class Joiner:
    """The joins of one cluster.

    Args:
        usable: returns the node, or raises if the cluster may not be used.
        wake: has the driver send the node's output.

    Attributes:
        log: receives the lines about seeds.
        default_ports: set before `start`, the ports of a seed that names none. By default, ours.
        isolation: follows the dials until another member has answered.
        environment: set before `start`, returns the variables of the commands among the seeds.
        is_wanting: returns whether the program misses a member that the seeds may lead to. They
            are then tried as often as by a lone member.
        on_seeds: gets the seeds of each join, before any is dialed.
        on_reached: gets the addresses that answered a `join`, or that ended a `retry`.
    """

    def __init__(self, usable: Callable[[], Node], wake: Callable[[], None]) -> None:
        self.log = logger
        self.default_ports: Sequence[int] = ()
        self.isolation = Isolation(self.is_own)
        self.environment: Callable[[], Mapping[str, str]] = os.environ.copy
        self.is_wanting: Callable[[], bool] = lambda: False
        self.on_seeds: Callable[[Sequence[str]], None] = lambda _seeds: None
        self.on_reached: Callable[[Sequence[Address]], None] = lambda _addresses: None
        self._usable = usable
        self._wake = wake
        self._kept: dict[str, bool] = {}  # whether to ignore old events, by seed
        self._calls: list[dict[str, bool]] = []  # the same for each `retry` that still runs
        self._joined: set[str] = set()  # the configured seeds that have answered a `join`
        self._paced_calls = 0
        self._is_running = self._is_seeking = False
        self._versions = (0, 0)
        self._changed = asyncio.Event()
        self._outputs: Waiters[None] = Waiters()
        self._answers: set[asyncio.Event] = set()
        self._lookups: dict[str, asyncio.Task[Lookup]] = {}
        self._lookup_errors: dict[str, str] = {}
        self._unresolved: set[str] = set()  # seeds without a lookup since their `retry` began
        self._looked_up = asyncio.Event()
        self._reported: set[str] = set()  # the sources whose current failure is logged
        self._was_alone = True
        self._warn_at = 0.0
        self._tasks = Tasks(logger)

    def start(self, node: Node, machine: Machine) -> None:
        """Begin to serve a node that has had no input from the network yet."""
        self._node, self._clock = node, machine.clock
        self._new_dice = machine.dice
        self._port = node.config.port or node.config.advertise_port or DEFAULT_PORT
        self._sources = Sources(node, self.log, self.environment)
        self._resolver = Resolver(*self.default_ports or [self._port], hosts_of=self._sources.hosts)
        self._is_running = True
        self.isolation.start(node)

    async def close(self) -> None:
        """Stop seeking, and make running calls raise."""
        if self._is_running:
            self._is_running = False
            for answer in self._answers:
                answer.set()
            self._outputs.wake(None)
            await run_steps(self._tasks.cancel, self._resolver.close, self._sources.close)

    def note_members(self) -> None:
        """Notice a change of the members. Call it after the node's inputs."""
        self._outputs.wake(None)
        versions = self._node.members.version, self._node.journal.number  # it has the suspicions
        if versions != self._versions:
            self._versions = versions
            self._changed.set()

    async def until(self, condition: Callable[[], bool], seconds: float | None = None) -> bool:
        """Wait for a cheap condition, which each input of the node tests. False after `seconds`."""
        return await self._outputs.until(None, condition, seconds)

    @property
    def has_history(self) -> bool:
        """Whether this node has been in a pool, also before its start if it has a snapshot."""
        return not self._node.past.is_new

    @property
    def misses_seeds(self) -> bool:
        """Whether a seed has no address, or one that leads neither to a member nor to this node."""
        return self.misses_seeds_besides(())

    def misses_seeds_besides(self, addresses: Collection[Address]) -> bool:
        """Like `misses_seeds`, but these addresses do not count."""
        return self._is_seeking and bool(self._seeker.missing(but=addresses))

    def silent_seeds(self, seeds: Iterable[str], *, but: Collection[Address]) -> list[str]:
        """Return those of the kept seeds that have never answered, and lead to no address in `but`."""
        unheard = [seed for seed in seeds if seed not in self._joined]
        if not self._is_seeking:
            return unheard
        heard = self._seeker.heard()
        return [
            seed
            for seed in unheard
            if seed not in heard and not any(at in but for at in self._seeker.addresses([seed]))
        ]

    def why_not_joined(self) -> str:
        """For a node that has met no member: say why it is not a pool of one. Empty if it may be."""
        problem = self._name_problem() or self.isolation.problem()
        tried = (seed for call in self._calls for seed in call)
        if not problem and not all(map(self._names_only_us, tried)):
            problem = "retry_join is still trying"
        return f"{NOT_JOINED}: {problem}" if problem else ""

    async def wait_for_lookups(self, within: float) -> None:
        """Wait to learn where the seeds of new calls lead, for at most `within` and `LOOKUP_WAIT`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(min(within, LOOKUP_WAIT)):
                while self._unresolved:
                    self._looked_up.clear()
                    await self._looked_up.wait()

    def _names_only_us(self, seed: str) -> bool:
        addresses = self._seeker.addresses([seed])
        if seed in self._unresolved or not addresses:
            return False
        if seed.partition(":")[0] == "localhost":  # it may also have ::1, which we need not bind
            return any(map(self.is_own, addresses))
        return all(map(self.is_own, addresses))

    def why_not_first(self, seeds: Sequence[str]) -> str:
        """Say why these seeds may lead to other members. Empty if they name only this node.

        The latest lookup decides. An answer does not, because a shared list includes this node.
        """
        for seed in seeds:
            if not (self._is_seeking and self._seeker.addresses([seed])):
                return f"no address is known yet for the seed {shown_seed(seed)}"
        if not seeds or all(map(self.is_own, self._seeker.addresses(seeds))):
            return ""
        errors = some_of(self._seeker.errors(seeds), LISTED)
        return self._name_problem() or errors or "its seeds name an address that is not its own"

    def is_own(self, address: Address) -> bool:
        """Whether this node announces this address or listens on it."""
        config, own = self._node.config, self._node.membership.own.info
        ip, port = address
        if address == own.address:
            return True
        if port != (config.port or own.port):
            return False
        if config.bind not in {"0.0.0.0", "::"}:  # noqa: S104 - compared, not bound
            return ip == config.bind
        parsed = ip_address(ip)
        return parsed.is_loopback or is_own(parsed)

    # Joining

    async def join(
        self,
        addresses: Sequence[str],
        *,
        ignore_old_events: bool = True,
        at_start: bool = False,
        configured: bool = False,
    ) -> int:
        """See `gossip.Cluster.join`.

        `at_start` marks the last step of a program's start. A newcomer then skips old events even
        if another node has joined it already, as happens when several start with one seed list.
        `configured` says that the addresses are the program's own settings, so they may be commands.
        """
        node = self._usable()
        seeds = _checked(addresses) if configured else _harmless(addresses)
        self.on_seeds(seeds)
        ignore_old = self._skips_past(ignore_old_events=ignore_old_events, at_start=at_start)
        lookups = await self._look_up(seeds)
        targets = dict.fromkeys(at for lookup in lookups.values() for at in lookup.addresses)
        dialed = list(targets)[:MAX_RESOLVED]
        while True:
            key = node.key_changes.keys[:1]
            exchanges = node.join(dialed, self._clock(), ignore_old=ignore_old)
            self.isolation.watch(exchanges)
            reached = await self._count_answers(exchanges)
            if reached or not await self._switches_from(key):
                break
        if reached:
            if problem := self._name_problem():
                raise JoinError(problem)
            answered = [exchange.address for exchange in exchanges if exchange.error is None]
            if configured:
                self._joined.update(
                    seed for seed in seeds if not set(lookups[seed].addresses).isdisjoint(answered)
                )
            self.on_reached(answered)
            return reached
        raise _join_error(lookups, exchanges)

    async def _switches_from(self, key: tuple[bytes, ...]) -> bool:
        """After a failed join, wait to learn whether the configured key replaces this primary key."""
        node = self._node
        if node.key_returns.is_trying_candidate:
            await self.until(
                lambda: not (self._is_running and node.key_returns.is_trying_candidate),
                node.config.tcp_timeout,
            )
            self._check_alive()
        return node.key_changes.keys[:1] != key

    async def join_members(self, members: Mapping[str, str]) -> int:
        """`join` through addresses that may be out of date, given by the name of their member.

        A node that has another name is not joined.
        """
        node = self._usable()
        lookups = await self._look_up(_harmless(list(members.values())))
        peers = [(name, at) for name, seed in members.items() for at in lookups[seed].addresses]
        ended: asyncio.Queue[Exchange] = asyncio.Queue()
        answers = _AnswerTimes()

        def end(last: Exchange, now: float) -> None:
            answers.note(last, now)
            ended.put_nowait(last)

        node.join_members(peers, self._clock(), on_done=end)
        began = node.local_time
        self._wake()
        exchanges = [await ended.get() for _ in peers]
        await self._wait_for_returns(began, answers)
        if reached := sum(exchange.error is None for exchange in exchanges):
            return reached
        raise _join_error(lookups, exchanges)

    async def retry_join(
        self, addresses: Sequence[str], *, ignore_old_events: bool, max_pause: float
    ) -> int:
        """See `gossip.Cluster.retry_join`."""
        self._usable()
        seeds = checked_names("addresses", addresses)
        for seed in seeds:
            check_seed(seed)
        if not max_pause > 0:
            raise LimitError(f"max_pause {max_pause} is not above 0")
        dice, pause = self._new_dice(), min(FIRST_PAUSE, max_pause)

        def failed(attempt: int, reason: str, level: int) -> float:
            nonlocal pause
            wait, pause = dice.uniform(0.5, 1.0) * pause, min(2 * pause, max_pause)
            text = "join failed, next attempt in %.1f s attempt=%d error=%s"
            self.log.log(level, text, wait, attempt, reason)
            return wait

        return await self.retry(_checked(seeds), failed, ignore_old_events=ignore_old_events)

    async def retry(
        self,
        seeds: Sequence[str],
        failed: Callable[[int, str, int], float],
        *,
        ignore_old_events: bool = True,
        at_start: bool = False,
        paced: bool = False,
    ) -> int:
        """Make attempts until a node answers, then keep the seeds. Return how many answered.

        Args:
            seeds: as for `join`.
            failed: takes a failed attempt's number, its reason and a log level. It returns the
                seconds until the next attempt, or raises to give up.
            ignore_old_events: as for `join`.
            at_start: as for `join`.
            paced: dial nothing between the attempts.
        """
        self._usable()
        self.on_seeds(seeds)
        call = dict.fromkeys(seeds, ignore_old_events)
        ignore_old = self._skips_past(ignore_old_events=ignore_old_events, at_start=at_start)
        self._calls.append(call)
        self._unresolved.update(call)
        self._paced_calls += paced
        try:
            self._update_seeds()
            reached = await self._attempts(list(call), failed, ignore_old=ignore_old)
            earlier = [item for item in self._kept.items() if item[0] not in call]
            if len(earlier) > MAX_SEEDS:
                self.log.warning("too many seeds, forgetting the oldest limit=%d", MAX_SEEDS)
            self._kept = dict(earlier[-MAX_SEEDS:]) | call
            return reached
        finally:
            self._calls.remove(call)
            self._paced_calls -= paced
            self._update_seeds()

    def keep(self, seeds: Iterable[str]) -> None:
        """Stay joined to these seeds instead of the earlier ones."""
        self._kept = dict.fromkeys(seeds, True)
        self._joined.intersection_update(self._kept)
        self.on_seeds(list(self._kept))
        if self._kept or self._is_seeking:
            self._update_seeds()

    async def _attempts(
        self, seeds: list[str], failed: Callable[[int, str, int], float], *, ignore_old: bool
    ) -> int:
        seeker, attempt, since, warn_at = self._seeker, 0, inf, 0.0
        seeker.answered.difference_update(seeker.addresses(seeds))  # answers to an earlier call
        while True:
            attempt += 1
            lookups = await self._look_up(seeds)
            seeker.note(self._addresses(lookups))
            addresses = seeker.addresses(seeds)
            key = self._node.key_changes.keys[:1]
            if not seeker.answered.isdisjoint(addresses):
                dials = []  # a round got an answer meanwhile
            elif attempt == 1:
                dials = seeker.join(addresses[:MAX_RESOLVED], self._clock(), ignore_old=ignore_old)
            else:
                dials = seeker.join_again(seeds, since, self._clock())
            reached = await self._count_answers(dials)
            if not self._name_problem() and (reached := reached or self._count_reached(seeds)):
                if seeker.is_alone:
                    self.log.info("no other member found yet, the seeds will be tried again")
                else:
                    self.log.info("joined nodes=%d attempt=%d", reached, attempt)
                self.on_reached([at for at in seeker.addresses(seeds) if at in seeker.answered])
                return reached
            self._check_alive()
            if await self._switches_from(key):
                attempt = 0
                continue
            since, level = self._clock(), logging.DEBUG
            if attempt <= LOUD_ATTEMPTS or since >= warn_at:
                level, warn_at = logging.WARNING, since + WARNING_INTERVAL
            await self._pause(seeds, failed(attempt, self._reason(seeds), level))

    def _count_reached(self, seeds: list[str]) -> int:
        """Return how many addresses of the seeds are in the pool, if a round got an answer."""
        seeker = self._seeker
        addresses = seeker.addresses(seeds)
        if seeker.answered.isdisjoint(addresses) or self._name_problem():
            return 0
        return sum(at in seeker.answered or seeker.is_member(at) for at in addresses)

    async def _pause(self, seeds: list[str], seconds: float) -> None:
        """Wait for `seconds`, or until a round gets an answer from these seeds."""
        answer = asyncio.Event()
        self._answers.add(answer)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while self._is_running and not self._count_reached(seeds):
                        answer.clear()
                        await answer.wait()
        finally:
            self._answers.remove(answer)

    async def _look_up(self, seeds: Sequence[str]) -> dict[str, Lookup]:
        """Resolve the seeds of a join. Raise if the node has closed or left meanwhile."""
        self._check_alive()
        tasks = {seed: self._resolver.start(seed) for seed in seeds}
        await asyncio.wait(tasks.values())
        self._check_alive()
        lookups = {seed: task.result() for seed, task in tasks.items()}
        self.isolation.has_missed |= not all(lookup.addresses for lookup in lookups.values())
        return lookups

    async def _count_answers(self, exchanges: Sequence[Exchange]) -> int:
        began, answers = self._node.local_time, _AnswerTimes()
        for exchange in exchanges:
            exchange.on_done(answers.note)
        self._wake()
        await asyncio.gather(*map(_finished, exchanges))
        # If the pool has our name and ID at another address, find out whether that one answers.
        comeback = self._node.membership.transitions.name_reclaim
        while comeback.step is not None and not comeback.step.done and self._is_running:
            await _finished(comeback.step)
        await self._wait_for_returns(began, answers)
        return sum(exchange.error is None for exchange in exchanges)

    async def _wait_for_returns(self, began: float, answers: _AnswerTimes) -> None:
        """Give members that the answers list as back the time to confirm that.

        On a slow path, their acks can take as long as the slowest answer did.
        """
        took = max(0.0, answers.latest - began)
        checks = self._node.membership.transitions.return_checks
        await self._outputs.until(
            None,
            lambda: not (checks.is_checking(began) and self._is_running),
            RETURN_WAIT + took,
        )

    def _name_problem(self) -> str:
        """Return the reason if a process with our name and ID keeps this node out of the pool."""
        membership = self._node.membership
        rival = membership.transitions.name_reclaim.rival
        return name_in_use(rival) if rival and membership.table.alive == 1 else ""

    def _check_alive(self) -> None:
        if self._usable().state.lifecycle is not Lifecycle.ALIVE:
            raise JoinError("the node has left and cannot join again; start another one")

    def _skips_past(self, *, ignore_old_events: bool, at_start: bool) -> bool:
        if not ignore_old_events:
            self._node.want_old_events(self._clock())
        return ignore_old_events and self._is_newcomer(at_start=at_start)

    def _is_newcomer(self, *, at_start: bool = False) -> bool:
        past = self._node.past
        return past.was_new if at_start else past.is_new

    # Staying joined

    def _seeds(self) -> dict[str, bool]:
        return {seed: skip for part in (self._kept, *self._calls) for seed, skip in part.items()}

    def _ignores_old(self) -> bool:
        return self._is_newcomer() and all(self._seeds().values())

    def _update_seeds(self) -> None:
        if not self._is_running:
            return
        if not self._is_seeking:
            self._is_seeking = True
            self._seeker = Seeker(
                self._node, self._new_dice(), ignore_old=self._ignores_old, on_answer=self._answered
            )
            self._seeker.is_wanting = self.is_wanting
            self._seeker.on_dials = self.isolation.watch
            self._tasks.keep("the search for seeds", self._seek)
        seeds, now = self._seeds(), self._clock()
        self._lookup_errors = {s: error for s, error in self._lookup_errors.items() if s in seeds}
        self._unresolved.intersection_update(seeds)
        self._seeker.keep(seeds, now)
        self._sources.keep(seeds)
        self._changed.set()

    async def _seek(self) -> None:
        seeker = self._seeker
        while True:
            self._changed.clear()
            due = inf
            if not self._paced_calls:
                self._was_alone |= seeker.is_alone
                if seeker.step(self._clock()):
                    await self._round()
                self._wake()
                due = seeker.due
            earliest = self._clock() + WAVE_INTERVAL  # a step walks the members, which change often
            with suppress(TimeoutError):
                async with asyncio.timeout(None if due == inf else due - self._clock()):
                    await self._changed.wait()
            await asyncio.sleep(earliest - self._clock())

    async def _round(self) -> None:
        self._warn_if_alone()
        seeds = [
            seed
            for seed in self._seeker.seeds
            if seed not in self._lookups and not self._sources.is_resting(seed)
        ]
        tasks = {seed: self._resolver.start(seed) for seed in seeds}
        if tasks:
            await asyncio.wait(tasks.values(), timeout=LOOKUP_WAIT)
        lookups = {seed: task.result() for seed, task in tasks.items() if task.done()}
        self._seeker.found(self._addresses(lookups), self._clock())
        for seed, task in tasks.items():
            if not task.done():
                self._lookups[seed] = task
                task.add_done_callback(partial(self._found_late, seed))

    def _found_late(self, seed: str, task: asyncio.Task[Lookup]) -> None:
        del self._lookups[seed]
        if self._is_running and not task.cancelled():
            self._seeker.found(self._addresses({seed: task.result()}), self._clock())
            self._wake()
            self._changed.set()

    def _addresses(self, lookups: dict[str, Lookup]) -> dict[str, list[Address]]:
        """Return the addresses by seed, and remember the errors for the log."""
        self._lookup_errors.update({seed: lookup.error for seed, lookup in lookups.items()})
        self._unresolved.difference_update(lookups)
        self._looked_up.set()
        self._report_sources()
        found = {at for lookup in lookups.values() for at in lookup.addresses}
        self.isolation.note_addresses(self._seeker.addresses(lookups), found)
        return {seed: lookup.addresses for seed, lookup in lookups.items()}

    def _report_sources(self) -> None:
        """Warn once about a source that fails inside a pool, because new machines depend on it."""
        failing = {seed: error for seed, error in self._lookup_errors.items() if error}
        self._reported.intersection_update(failing)
        for seed, error in failing.items():
            is_source = split_seed(seed)[0] is not Source.HOST
            if is_source and seed not in self._reported and not self._seeker.is_alone:
                self._reported.add(seed)
                self.log.warning("a source of seeds fails error=%s", json.dumps(error))

    def _answered(self, address: Address) -> None:
        for answer in self._answers:
            answer.set()
        if not self._seeker.is_alone:
            if not self._calls and (self._was_alone or self._seeker.is_member(address)):
                self.log.info("joined through a seed address=%s", join_host_port(*address))
            self._was_alone = False

    def _warn_if_alone(self) -> None:
        now = self._clock()
        if not self._seeker.is_alone:
            self._was_alone, self._warn_at = False, 0.0
        elif not self._calls and now >= self._warn_at and (missing := self._seeker.missing()):
            self._warn_at = now + WARNING_INTERVAL
            seeds = some_of([shown_seed(seed) for seed in missing], LISTED)
            reason = json.dumps(self._reason(missing))
            self.log.warning("no other member is alive, trying seeds=%s error=%s", seeds, reason)

    def _reason(self, seeds: list[str]) -> str:
        """Say in one line why these seeds have not answered."""
        if problem := self._name_problem():
            return problem
        errors = [error for seed in seeds if (error := self._lookup_errors.get(seed))]
        errors += self._seeker.errors(seeds)
        more = f"; and {len(errors) - LISTED} more" if len(errors) > LISTED else ""
        return "; ".join(errors[:LISTED]) + more or "no answer yet"


def _checked(addresses: Sequence[str]) -> Sequence[str]:
    if seeds := checked_names("addresses", addresses):
        return seeds
    raise JoinError("there is no address to join")


def _harmless(addresses: Sequence[str]) -> Sequence[str]:
    """Check addresses that may have come from HTTP, RPC, gossip or the users of a program."""
    seeds = _checked(addresses)
    for source, _ in map(split_seed, seeds):
        if source in {Source.COMMAND, Source.MDNS}:
            raise JoinError(
                f"{source.value} is not allowed in a single join: use the agent's"
                " configuration, or the library's retry_join"
            )
    return seeds


def _join_error(lookups: Mapping[str, Lookup], exchanges: Iterable[Exchange]) -> JoinError:
    errors = [lookup.error for lookup in lookups.values() if lookup.error]
    errors += (f"Failed to join {join_host_port(*e.address)}: {e.error}" for e in exchanges)
    return JoinError(listed(errors))


async def _finished(exchange: Exchange) -> None:
    """Wait until an exchange is done."""
    done = asyncio.get_running_loop().create_future()

    def finish(_exchange: Exchange, _now: float) -> None:
        if not done.done():
            done.set_result(None)

    if not exchange.done:
        exchange.on_done(finish)
        await done
