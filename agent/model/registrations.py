"""Parses and builds the request bodies of catalog registration and deregistration.

Services are parsed by `agent.model.definitions.service_entry`, which accepts both spellings.
"""

from dataclasses import replace
from typing import Any

from agent.durations import format_duration
from agent.model.consul_fields import CATALOG_CHECK, CATALOG_DEFINITION, SERVICE
from agent.model.definitions import (
    DefinitionError,
    check_service,
    service_entry,
    weights_problem,
)
from agent.model.entries import CheckEntry, NodeEntry, Status
lazy from agent.decode import Body
lazy from agent.model.entries import Deregistration, Registration, ServiceEntry

__all__ = [
    "check_of",
    "deregistration_data",
    "node_of",
    "registration_data",
    "service_fields",
    "service_of",
]


# Reading


def node_of(body: Body) -> NodeEntry:
    """The node of a registration."""
    return NodeEntry(
        node=body.text("Node"),
        address=body.text("Address"),
        id=body.text("ID"),
        tagged_addresses=body.mapping("TaggedAddresses"),
        meta=body.mapping("NodeMeta"),
    )


def service_of(body: Body, node: str) -> ServiceEntry:
    """Parse a service. Invalid weights are replaced with the defaults."""
    entry = service_entry(body, node, "Service")
    check_service(entry)
    body.ignore(SERVICE)
    return replace(entry, weights=(1, 1)) if weights_problem(entry.weights) else entry


def check_of(body: Body, node: str) -> CheckEntry:
    """Parse a check. The ID defaults to the name, and the status to critical.

    Raises:
        DecodeError: a value has the wrong type.
        DefinitionError: the status is unknown.
    """
    status = body.text("Status") or Status.CRITICAL
    if status not in set(Status):
        raise DefinitionError(f'Bad check status "{status[:60]}"')
    body.ignore(CATALOG_CHECK)
    definition = body.object("Definition")
    defined = {} if definition is None else _definition(definition)
    return CheckEntry(
        node=node,
        check_id=body.text("CheckID") or body.text("Name"),
        name=body.text("Name"),
        status=Status(status),
        notes=body.text("Notes"),
        output=body.text("Output"),
        service_id=body.text("ServiceID"),
        type=body.text("Type") or _type_of(defined),
        definition=defined,
    )


def _definition(body: Body) -> dict[str, Any]:
    """Parse a check's ``Definition``, omitting empty fields as Consul does."""
    durations = {
        key: format_duration(seconds)
        for key in ("Interval", "Timeout", "DeregisterCriticalServiceAfter")
        if (seconds := body.duration(key))
    }
    texts = {key: text for key in ("HTTP", "Method", "Body", "TCP") if (text := body.text(key))}
    flags = {"TLSSkipVerify": True} if body.truth("TLSSkipVerify") else {}
    headers = {"Header": headers} if (headers := body.lists("Header")) else {}
    body.ignore(CATALOG_DEFINITION)
    body.ignore_unknown()  # Consul accepts any field here
    return durations | texts | flags | headers


def _type_of(definition: dict[str, Any]) -> str:
    return next((kind for kind in ("http", "tcp") if kind.upper() in definition), "")


# Writing


def registration_data(write: Registration) -> dict[str, Any]:
    """Build the body for ``/v1/catalog/register``."""
    node, service = write.node, write.service
    return {
        "ID": node.id,
        "Node": node.node,
        "Address": node.address,
        "TaggedAddresses": dict(node.tagged_addresses),
        "NodeMeta": dict(node.meta),
        "SkipNodeUpdate": write.keep_node,
        **({} if service is None else {"Service": service_fields(service, "Service")}),
        **({"Checks": list(map(_check_data, write.checks))} if write.checks else {}),
    }


def deregistration_data(write: Deregistration) -> dict[str, Any]:
    """Build the body for ``/v1/catalog/deregister``."""
    return {
        "Node": write.node,
        "NodeID": write.node_id,
        "ServiceID": write.service_id,
        "CheckID": write.check_id,
    }


def service_fields(service: ServiceEntry, name: str) -> dict[str, Any]:
    """Serialize a service for `agent.model.definitions`, with its name under the key `name`."""
    passing, warning = service.weights
    return {
        "ID": service.id,
        name: service.service,
        "Tags": list(service.tags),
        "Port": service.port,
        "Address": service.address,
        "Meta": dict(service.meta),
        "TaggedAddresses": {
            kind: {"Address": address, "Port": port}
            for kind, (address, port) in service.tagged_addresses.items()
        },
        "Weights": {"Passing": passing, "Warning": warning},
        "EnableTagOverride": service.enable_tag_override,
    }


def _check_data(check: CheckEntry) -> dict[str, Any]:
    return {
        "CheckID": check.check_id,
        "Name": check.name,
        "Status": str(check.status),
        "Notes": check.notes,
        "Output": check.output,
        "ServiceID": check.service_id,
        "Type": check.type,
        "Definition": dict(check.definition),
    }
