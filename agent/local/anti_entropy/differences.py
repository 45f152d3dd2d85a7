"""Compares the catalog with the local state, which is authoritative for its own node.

The serfHealth check and the ``consul`` service are skipped: the leader maintains them from gossip.
"""

from dataclasses import fields
from operator import attrgetter
from typing import NamedTuple
lazy from collections.abc import Callable, Iterator
lazy from typing import Any

from agent.local.changes import Kind
from agent.model.definitions import CONSUL_SERVICE
from agent.model.entries import SERF_CHECK, CheckEntry, ServiceEntry
lazy from agent.local.anti_entropy.catalogs import NodeState
lazy from agent.local.state import LocalState
lazy from agent.model.entries import NodeEntry

__all__ = ["Difference", "differences", "node_matches"]

_NOT_COMPARED = {"node", "create_index", "modify_index", "memo", "service_name", "service_tags"}
"""Fields that are not compared, because the catalog fills them in or they are caches."""


def _owned_fields(kind: type[ServiceEntry | CheckEntry], *but: str) -> Callable[[Any], Any]:
    """Return a getter for the fields of an entry that the agent owns."""
    return attrgetter(*(f.name for f in fields(kind) if f.name not in _NOT_COMPARED | {*but}))


_service = _owned_fields(ServiceEntry)
_check = _owned_fields(CheckEntry)
_check_but_output = _owned_fields(CheckEntry, "output")


class Difference(NamedTuple):
    """A service or check that is missing from the catalog, left over in it, or different.

    `output_only` marks a check that differs only in its output.
    """

    kind: Kind
    id: str
    output_only: bool = False


def node_matches(node: NodeEntry, stored: NodeEntry | None) -> bool:
    """Whether the catalog's node entry is current. The address is left to gossip."""
    return stored is not None and (node.id, node.tagged_addresses, node.meta) == (
        stored.id,
        stored.tagged_addresses,
        stored.meta,
    )


def differences(local: LocalState, stored: NodeState) -> Iterator[Difference]:
    """Yield each service and check that must be registered or deregistered."""
    gone = stored.services.keys() - local.services.keys() - {CONSUL_SERVICE}
    for service_id, service in local.services.items():
        stored_service = stored.services.get(service_id)
        if stored_service is None or _service(stored_service) != _service(service.entry):
            yield Difference(Kind.SERVICE, service_id)
    for service_id in sorted(gone):
        yield Difference(Kind.SERVICE, service_id)
    for check in local.checks:
        check_id = check.entry.check_id
        stored_check = stored.checks.get(check_id)
        if stored_check is None or _check(stored_check) != _check(check.entry):
            is_output = stored_check is not None and (
                _check_but_output(stored_check) == _check_but_output(check.entry)
            )
            yield Difference(Kind.CHECK, check_id, output_only=is_output)
    for check_id, entry in stored.checks.items():
        is_ours = check_id == SERF_CHECK or local.checks.get(check_id) is not None
        if not is_ours and entry.service_id not in gone:  # removed with their service
            yield Difference(Kind.CHECK, check_id)
