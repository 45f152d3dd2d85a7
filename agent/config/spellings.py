"""Settings that Consul has moved: several keys of a file set one attribute of the configuration.

Files that were written for an older Consul have the old keys. Where a file has both, the newer key counts,
as in Consul.
"""

from __future__ import annotations

from dataclasses import fields
from typing import TYPE_CHECKING, Any

from agent.secrets.credentials import TOKENS
from agent.tls.settings import TlsSettings

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = ["unify_keys"]

_KEYS: Mapping[str, tuple[str, ...]] = {
    **TOKENS,
    "acl_datacenter": ("primary_datacenter", "acl_datacenter"),
    "acl_default_policy": ("acl.default_policy", "acl_default_policy"),
    "acl_down_policy": ("acl.down_policy", "acl_down_policy"),
    "acl_enable_key_list_policy": ("acl.enable_key_list_policy", "acl_enable_key_list_policy"),
    "acl_ttl": ("acl.token_ttl", "acl_ttl"),
    **{
        f"tls.{field.name}": (
            f"tls.internal_rpc.{field.name}",
            *(["verify_incoming_rpc"] if field.name == "verify_incoming" else []),
            f"tls.defaults.{field.name}",
            field.name,
        )
        for field in fields(TlsSettings)
    },
}


def unify_keys(values: dict[str, Any], origins: dict[str, str]) -> None:
    """Give each value the key that the configuration has for it.

    Args:
        values: by key of a file; changed in place.
        origins: where each value came from; likewise.
    """
    # The old pair of settings was one or the other, so off says nothing beside `verify_incoming`.
    if not values.get("verify_incoming_rpc"):
        values.pop("verify_incoming_rpc", None)
    has_acls = values.pop("acl.enabled", bool(values.get("acl_datacenter")))
    for attribute, keys in _KEYS.items():
        found = [(values.pop(key), origins.get(key, "")) for key in keys if key in values]
        if found:
            values[attribute], origins[attribute] = found[0]
    primary = values.pop("acl_datacenter", "")
    if has_acls:
        values["acl_datacenter"] = primary or values.get("datacenter", "dc1")
