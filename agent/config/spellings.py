"""The keys that files use, and their mapping to attributes of `AgentConfig`.

Consul has renamed some keys, so a setting can have several spellings. If more than one is set, the
newest wins, as in Consul.
"""

from dataclasses import replace
from typing import Any
lazy from collections.abc import Mapping

from agent.config.declaration import Kind, Setting
from agent.config.settings import DECLARED

__all__ = ["SETTINGS", "unify_keys"]

SETTINGS: Mapping[str, Setting] = {
    **{setting.key: setting for setting in DECLARED if not setting.spellings},
    **{key: replace(setting, key=key) for setting in DECLARED for key in setting.spellings},
    "acl.enabled": Setting("acl.enabled", Kind.BOOL, None, "Folded into `acl_datacenter`."),
}
"""The settings by file key. Each spelling is merged separately until `unify_keys` picks one."""


def unify_keys(values: dict[str, Any], origins: dict[str, str]) -> None:
    """Rename file keys to attribute paths, in place, in both `values` and `origins`."""
    # Consul 1.8 ORs these keys with `verify_incoming`, so false must not override that one.
    for key in ("verify_incoming_rpc", "verify_incoming_https"):
        if not values.get(key):
            values.pop(key, None)
    if values.get("tls.https.ca_path"):  # or the agents' CA would replace the one for clients
        values.setdefault("tls.https.ca_file", "")
    has_acls = values.pop("acl.enabled", bool(values.get("acl_datacenter")))
    # A key such as `cert_file` belongs to two settings, so all are taken out first.
    spelled = {
        key: (values.pop(key), origins.get(key, ""))
        for setting in DECLARED
        for key in setting.spellings
        if key in values
    }
    for setting in DECLARED:
        found = [spelled[key] for key in setting.spellings if key in spelled]
        if found:
            values[setting.key], origins[setting.key] = found[0]
    primary = values.pop("acl_datacenter", "")
    if has_acls:
        values["acl_datacenter"] = primary or values.get("datacenter", "dc1")
