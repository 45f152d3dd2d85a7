"""Catalog entries in the JSON format of Consul 1.8. Unsupported fields have empty values.

Each entry caches its JSON text, so long lists are assembled from ready-made parts.
"""

from typing import Any
lazy from collections.abc import Callable

from agent.http.answers import json_text
lazy from agent.model.entries import CheckEntry, Entry, NodeEntry, ServiceEntry
lazy from agent.store.catalog import Instance

__all__ = [
    "check_data",
    "check_json",
    "check_shown",
    "instance_data",
    "instance_json",
    "node_data",
    "node_json",
    "row_data",
    "row_json",
    "service_data",
    "service_shown",
]


def node_json(node: NodeEntry, datacenter: str) -> str:
    """Return the JSON of a node."""
    return _remembered(node, "entry", lambda: json_text(node_data(node, datacenter)))


def check_json(check: CheckEntry) -> str:
    """Return the JSON of a check."""
    return _remembered(check, "entry", lambda: json_text(check_data(check)))


def instance_json(instance: Instance, datacenter: str) -> str:
    """Return the JSON of a service instance with its node and the checks of both."""
    service = instance.service
    service_json = _remembered(service, "entry", lambda: json_text(service_data(service)))
    checks = ",".join(map(check_json, instance.checks))
    node = node_json(instance.node, datacenter)
    return f'{{"Node":{node},"Service":{service_json},"Checks":[{checks}]}}'


def row_json(instance: Instance, datacenter: str) -> str:
    """Return the JSON of a catalog row: a service instance and its node in one flat object."""
    node, service = instance.node, instance.service
    # Strip the braces so that the halves can be joined.
    left = _remembered(node, "row", lambda: json_text(_node_columns(node, datacenter))[1:-1])
    right = _remembered(service, "row", lambda: json_text(_service_columns(service))[1:-1])
    return f"{{{left},{right}}}"


def row_data(instance: Instance, datacenter: str) -> dict[str, Any]:
    """Return the fields of a catalog row."""
    return _node_columns(instance.node, datacenter) | _service_columns(instance.service)


def instance_data(instance: Instance, datacenter: str) -> dict[str, Any]:
    """Return the fields of an instance with its node and the checks of both."""
    return {
        "Node": node_data(instance.node, datacenter),
        "Service": service_data(instance.service),
        "Checks": [check_data(check) for check in instance.checks],
    }


def _remembered(entry: Entry, key: str, make: Callable[[], str]) -> str:
    text = entry.memo.get(key)
    if text is None:
        text = entry.memo[key] = make()
    return text


def node_data(node: NodeEntry, datacenter: str) -> dict[str, Any]:
    """Return the fields of a node."""
    return {
        "ID": node.id,
        "Node": node.node,
        "Address": node.address,
        "Datacenter": datacenter,
        "TaggedAddresses": node.tagged_addresses or None,
        "Meta": node.meta or None,
        "CreateIndex": node.create_index,
        "ModifyIndex": node.modify_index,
    }


def service_data(service: ServiceEntry) -> dict[str, Any]:
    """Return the fields of a service."""
    tagged = {"TaggedAddresses": _tagged(service)} if service.tagged_addresses else {}
    return {
        "ID": service.id,
        "Service": service.service,
        "Tags": service.tags,
        "Address": service.address,
        **tagged,
        "Meta": service.meta or None,
        "Port": service.port,
        "Weights": _weights(service),
        "EnableTagOverride": service.enable_tag_override,
        "Proxy": _PROXY,
        "Connect": {},
        "CreateIndex": service.create_index,
        "ModifyIndex": service.modify_index,
    }


_PROXY: dict[str, Any] = {"MeshGateway": {}, "Expose": {}}


def check_data(check: CheckEntry) -> dict[str, Any]:
    """Return the fields of a check."""
    return {
        "Node": check.node,
        "CheckID": check.check_id,
        "Name": check.name,
        "Status": check.status,
        "Notes": check.notes,
        "Output": check.output,
        "ServiceID": check.service_id,
        "ServiceName": check.service_name,
        "ServiceTags": check.service_tags,
        "Type": check.type,
        "Definition": check.definition,
        "CreateIndex": check.create_index,
        "ModifyIndex": check.modify_index,
    }


def service_shown(service: ServiceEntry) -> dict[str, Any]:
    """Return the fields of a service for ``/v1/agent``, which shows no indexes."""
    tagged = {"TaggedAddresses": _tagged(service)} if service.tagged_addresses else {}
    return {
        "ID": service.id,
        "Service": service.service,
        "Tags": service.tags,
        "Meta": service.meta,
        "Port": service.port,
        "Address": service.address,
        **tagged,
        "Weights": _weights(service),
        "EnableTagOverride": service.enable_tag_override,
    }


def check_shown(check: CheckEntry) -> dict[str, Any]:
    """Return the fields of a check for ``/v1/agent``. The definition is hidden as a secret."""
    return check_data(check) | {"Definition": {}}


def _node_columns(node: NodeEntry, datacenter: str) -> dict[str, Any]:
    return {
        "ID": node.id,
        "Node": node.node,
        "Address": node.address,
        "Datacenter": datacenter,
        "TaggedAddresses": node.tagged_addresses or None,
        "NodeMeta": node.meta or None,
    }


def _service_columns(service: ServiceEntry) -> dict[str, Any]:
    tagged = {"ServiceTaggedAddresses": _tagged(service)} if service.tagged_addresses else {}
    return {
        "ServiceKind": "",
        "ServiceID": service.id,
        "ServiceName": service.service,
        "ServiceTags": service.tags,
        "ServiceAddress": service.address,
        **tagged,
        "ServiceWeights": _weights(service),
        "ServiceMeta": service.meta,
        "ServicePort": service.port,
        "ServiceEnableTagOverride": service.enable_tag_override,
        "ServiceProxy": _PROXY,
        "ServiceConnect": {},
        "CreateIndex": service.create_index,
        "ModifyIndex": service.modify_index,
    }


def _weights(service: ServiceEntry) -> dict[str, int]:
    passing, warning = service.weights
    return {"Passing": passing, "Warning": warning}


def _tagged(service: ServiceEntry) -> dict[str, dict[str, Any]]:
    return {
        name: {"Address": address, "Port": port}
        for name, (address, port) in service.tagged_addresses.items()
    }
