"""The keys that files use, and their mapping to attributes of `AgentConfig`.

Consul has renamed some keys, so a setting can have several spellings. If more than one is set, the
newest wins, as in Consul.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from agent.config.declaration import Kind, Setting
from agent.config.settings import DECLARED

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = ["SETTINGS", "unify_keys"]

SETTINGS: Mapping[str, Setting] = {
    **{setting.key: setting for setting in DECLARED if not setting.spellings},
    **{key: replace(setting, key=key) for setting in DECLARED for key in setting.spellings},
    "acl.enabled": Setting("acl.enabled", Kind.BOOL, None, "Folded into `acl_datacenter`."),
}
"""The settings by file key. Each spelling is merged separately until `unify_keys` picks one."""


def unify_keys(values: dict[str, Any], origins: dict[str, str]) -> None:
    """Rename file keys to attribute paths, in place, in both `values` and `origins`."""
    # Consul ORs this key with `verify_incoming`, so false must not override that one.
    if not values.get("verify_incoming_rpc"):
        values.pop("verify_incoming_rpc", None)
    has_acls = values.pop("acl.enabled", bool(values.get("acl_datacenter")))
    for setting in DECLARED:
        found = [
            (values.pop(key), origins.get(key, "")) for key in setting.spellings if key in values
        ]
        if found:
            values[setting.key], origins[setting.key] = found[0]
    primary = values.pop("acl_datacenter", "")
    if has_acls:
        values["acl_datacenter"] = primary or values.get("datacenter", "dc1")
