"""Critical checks that stand in for saved checks which cannot run.

A service without checks is healthy, so dropping such a check would let a dead service pass for ever.

    the saved check                       its stand-in                 ends when
    is a script, and scripts are off      has the same ID              a reload allows scripts
    is unreadable, and has a default ID   has the same ID              it is registered again
    is unreadable, and has another ID     is `UNREADABLE`, of the node it is registered again

A file is named after the hash of its check's ID, so only an ID that can be guessed tells the service.
Deregistering a stand-in ends it too. Stand-ins are never saved: each start finds them anew.
"""

import logging
from dataclasses import replace
lazy from collections.abc import Callable, Collection, Iterable, Iterator
lazy from pathlib import Path

from agent.local.checks import STAND_IN
from agent.local.files import SavedStatus, file_name
from agent.logs.lines import Value
from agent.model.definitions import MAINTENANCE, NODE_CHECK, SERVICE_CHECK, CheckDefinition
from agent.model.entries import Status
lazy from agent.local.checks import Checks
lazy from agent.model.definitions import ServiceDefinition

__all__ = ["UNREADABLE", "StandIns"]

log = logging.getLogger(__name__)

UNREADABLE = "_unreadable_check"
"""The ID of the node's stand-in for all unreadable checks whose service is unknown."""
MAX_NUMBER = 16
"""The highest number that is tried in default IDs such as ``service:web:2``."""

_STOPPED = (
    "This check cannot run, because scripts are disabled."
    " Set enable_script_checks = true and reload the agent, or deregister the check."
)
_UNREAD = (
    "The saved check {path} cannot be read. Register it again, or repair the file and restart the"
    " agent. If the check is no longer needed, {removal}."
)


class StandIns:
    """The stand-ins among the `checks` of one agent. `add` adds a client's check without saving it."""

    def __init__(self, checks: Checks, add: Callable[[CheckDefinition, SavedStatus], None]) -> None:
        self._checks = checks
        self._add = add
        self._scripts: dict[str, CheckDefinition] = {}  # the stopped ones, by ID
        self._unassigned: dict[str, Path] = {}  # what `UNREADABLE` stands in for, by file name

    def stop_script(self, check: CheckDefinition) -> None:
        """Put a stand-in in the place of a script check."""
        self._scripts[check.id] = check
        # Its service is not known to be dead, so it must not be deregistered for being critical.
        self._stand_in(replace(check, kind=STAND_IN, deregister_after=0.0), _STOPPED)

    def resume_scripts(self) -> None:
        """Run the stopped scripts again, unless they were replaced or removed meanwhile."""
        stopped, self._scripts = self._scripts, {}
        for check_id, definition in stopped.items():
            check = self._checks.get(check_id)
            if check is not None and check.definition.kind == STAND_IN:
                self._add(definition, SavedStatus(Status.CRITICAL, ""))

    def cover(self, unread: Collection[Path], services: Iterable[ServiceDefinition]) -> None:
        """Add the stand-ins for unreadable files. Call it once all other checks are loaded."""
        if not unread:
            return
        configured = {file_name(check.definition.id) for check in self._checks}
        paths = {path.name: path for path in sorted(unread) if path.name not in configured}
        for guess in _default_checks(services):
            if path := paths.pop(file_name(guess.id), None):
                self._stand_in(guess, _UNREAD.format(path=path, removal="deregister it"))
        self._unassigned = paths
        self._cover_unassigned()

    def note_replaced(self, check_id: str) -> None:
        """Take note that a check was added. It may replace an unreadable one."""
        if not self._unassigned or not self._unassigned.pop(file_name(check_id), None):
            return
        if self._checks.get(UNREADABLE) is None:
            return  # the user has deregistered it
        if self._unassigned:
            self._cover_unassigned()
        else:
            self._checks.remove(UNREADABLE)

    def _cover_unassigned(self) -> None:
        if not self._unassigned:
            return
        first = next(iter(self._unassigned.values()))
        output = _UNREAD.format(path=first, removal=f"delete the file and deregister {UNREADABLE}")
        if others := len(self._unassigned) - 1:
            output += f" The agent's log names {others} more."
        self._stand_in(_unreadable(UNREADABLE, STAND_IN), output)

    def _stand_in(self, check: CheckDefinition, output: str) -> None:
        log.warning("check cannot run id=%s reason=%s", Value(check.id), Value(output))
        self._add(check, SavedStatus(Status.CRITICAL, output))


def _default_checks(services: Iterable[ServiceDefinition]) -> Iterator[CheckDefinition]:
    """Yield a stand-in for each ID that the agent itself gives to checks."""
    yield _unreadable(NODE_CHECK, MAINTENANCE)
    for service in services:
        service_id = service.service.id
        yield _unreadable(f"{SERVICE_CHECK}{service_id}", MAINTENANCE, service)
        yield _unreadable(f"service:{service_id}", STAND_IN, service)
        for number in range(1, MAX_NUMBER + 1):
            yield _unreadable(f"service:{service_id}:{number}", STAND_IN, service)


def _unreadable(
    check_id: str, kind: str, service: ServiceDefinition | None = None
) -> CheckDefinition:
    return CheckDefinition(
        id=check_id,
        name="Unreadable check",
        kind=kind,
        service_id=service.service.id if service else "",
        token=service.token if service else "",  # the check's own is lost with its file
    )
