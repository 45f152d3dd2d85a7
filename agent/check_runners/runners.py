"""Starts the runner for each check and limits how many run at once."""

import asyncio
import logging
from collections import Counter
from dataclasses import replace
from functools import cached_property
from typing import Protocol
lazy from collections.abc import Awaitable, Callable

from agent.check_runners.alias import ALIAS, ask_catalog
from agent.check_runners.periodic import Periodic, Result
from agent.check_runners.ttl import TtlClock
from agent.logs.lines import Value
from agent.model.definitions import NOT_RUN
from agent.model.entries import Status
from agent.net.names import Names
from gossip.system.tasks import Tasks
lazy from agent.check_runners.periodic import Probe
lazy from agent.check_runners.probes import Probes
lazy from agent.forward.messages import Answer
lazy from agent.model.definitions import CheckDefinition
lazy from agent.process.run_notes import Outcome, RunNote, note_definition

__all__ = ["Runner", "Runners"]

log = logging.getLogger(__name__)

MAX_SCRIPTS = 32
"""Limit on concurrent script checks. Further checks wait."""
MAX_CONNECTIONS = 256
"""Limit on concurrent HTTP, TCP and gRPC checks. Each uses a file descriptor."""
ALIAS_INTERVAL = 10.0
"""Seconds between polls of another node's checks."""
SCRIPT_TIMEOUT = 30.0
CONNECT_TIMEOUT = 10.0
"""The default timeout of TCP, HTTP and gRPC checks, in seconds."""


class Runner(Protocol):
    """Runs one check."""

    def stop(self) -> None:
        """Stop the check."""


class Runners:
    """Runs the checks of one agent.

    Attributes:
        ask_catalog: runs a GET inside the agent; set by `LocalState.use_catalog`.
        service_token: see `LocalState.service_token`.
        token_digests: those of the secrets of ``http_tokens``; `LocalState` keeps them current.
        stats: counts ``runs``, script ``timeouts``, and runs that ``waited`` for a free slot.
    """

    def __init__(self) -> None:
        self.ask_catalog: Callable[[str, str], Awaitable[Answer]] | None = None
        self.service_token: Callable[[str], str] = lambda _check_id: ""
        self.token_digests: frozenset[str] = frozenset()
        self.stats: Counter[str] = Counter(runs=0, timeouts=0, waited=0)
        self._names = Names()
        self._scripts = asyncio.Semaphore(MAX_SCRIPTS)
        self._connections = asyncio.Semaphore(MAX_CONNECTIONS)
        self._tasks = Tasks(log)

    @cached_property
    def _probes(self) -> Probes:
        return Probes(self._names, self.stats)

    async def close(self) -> None:
        """Stop the periodic checks and kill their programs. Idempotent."""
        await self._tasks.cancel()
        self._names.close()

    def obstacle(self, check: CheckDefinition) -> str:
        """Return why this agent cannot run a check, or ""."""
        return self._probes.obstacle(check) or NOT_RUN.get(check.kind, "")

    def start(
        self,
        check: CheckDefinition,
        report: Callable[[Result], None],
        expire: Callable[[], None],
    ) -> Runner | None:
        """Start a check's runner, or return None if its kind has none.

        `report` receives each result. `expire` is called when a TTL runs out.
        """
        match check.kind:
            case "ttl":
                return TtlClock(check.ttl, expire)
            case "script" | "http" | "tcp" | "grpc":
                return Periodic(self._probe(check), check.interval, report, self._tasks)
            case "alias" if check.alias_node and self.ask_catalog is not None:
                return Periodic(self._probe(check), ALIAS_INTERVAL, report, self._tasks)
            case _:
                return None

    def _probe(self, check: CheckDefinition) -> Probe:
        timeout = check.timeout or (SCRIPT_TIMEOUT if check.kind == "script" else CONNECT_TIMEOUT)

        name = f"check {check.id!r}"
        note_definition(name, "check", name)

        async def probe() -> Result:
            slots = self._scripts if check.kind == "script" else self._connections
            self.stats["waited"] += slots.locked()
            async with slots:
                self.stats["runs"] += 1
                with RunNote(name) as note:
                    note.begin()
                    result = await self._run_safely(check, timeout)
                note.end(_outcome_of(result), "" if result.has_started else result.output)
                return result

        return probe

    async def _run_safely(self, check: CheckDefinition, within: float) -> Result:
        try:
            return await self._run(check, within)
        except Exception:  # a bug must not freeze the check's status
            log.exception("check crashed id=%s", Value(check.id))
            return Result(Status.CRITICAL, "internal error, see the agent's log")

    def _run(self, check: CheckDefinition, within: float) -> Awaitable[Result]:
        if check.kind == ALIAS:
            assert self.ask_catalog is not None  # noqa: S101 - see `start`
            return ask_catalog(check, self.ask_catalog, self.service_token(check.id))
        if check.registrant is not None:
            check = replace(check, registrant=check.registrant.at_present(self.token_digests))
        return self._probes.run(check, within)


def _outcome_of(result: Result) -> Outcome:
    if not result.has_started:
        return "not started"
    return "succeeded" if result.status is Status.PASSING else "failed"
