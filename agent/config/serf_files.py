"""Recognise configuration files of ``serf agent`` and translate them to our settings.

They are recognised by keys that Consul lacks. Shared keys, such as ``node_name``, are unchanged.
"""

import json
import re
from typing import Any
lazy from collections.abc import Callable, Collection, Mapping

__all__ = [
    "DEFAULTS",
    "KEYRING_ADVICE",
    "SAME",
    "TRANSLATED",
    "WITHOUT_EFFECT",
    "is_serf_file",
    "serf_keys",
    "translate",
]

KEYRING_ADVICE = (
    "the keys are kept in data_dir, and without them gossip would not be encrypted: copy the file to"
    " serf/local.keyring there, with mode 0600"
)
"""The error for Serf's ``keyring_file``, as a key or as a flag."""
DEFAULTS: Mapping[str, Any] = {
    "data_dir_optional": True,
    "leave_on_terminate": False,
    "ports.serf_lan": 7946,
    "rpc_addr": "127.0.0.1:7373",
    "serf_events": True,
}
"""Serf's defaults, under our keys."""

SAME = (
    "disable_coordinates",
    "discover",
    "event_handlers",
    "leave_on_terminate",
    "log_level",
    "node_name",
    "reconnect_timeout",
    "rejoin_after_leave",
    "retry_interval",
    "retry_join",
    "role",
    "rpc_addr",
    "rpc_auth",
    "skip_leave_on_interrupt",
    "start_join",
    "tags_file",
)
"""Keys with the same name and meaning here."""

_EVERYWHERE = "0.0.0.0"  # noqa: S104 - Serf's default
_TAGS = {"dc": "datacenter", "role": "role"}
"""Reserved tags that a Serf file may set, and the setting for each."""

WITHOUT_EFFECT = (
    "broadcast_timeout",
    "disable_name_resolution",
    "enable_compression",
    "enable_syslog",
    "mdns",
    "profile_path",
    "protocol",
    "query_response_size_limit",
    "query_size_limit",
    "reconnect_interval",
    "replay_on_join",
    "statsd_addr",
    "statsite_addr",
    "syslog_facility",
    "tombstone_timeout",
    "user_event_size_limit",
)
"""Keys that are accepted and do nothing."""

_PROFILES: Mapping[str, Mapping[str, Any]] = {
    "lan": {},
    "wan": {
        "gossip_interval": "500ms",
        "gossip_nodes": 4,
        "probe_interval": "5s",
        "probe_timeout": "3s",
        "suspicion_mult": 6,
    },
    "local": {"gossip_interval": "100ms", "probe_timeout": "200ms", "retransmit_mult": 2},
}


def _bind(text: str) -> dict[str, Any]:
    ip, port = _split_port(text)
    # A port alone, as in "$UNSET:7946", is no choice of an address; see `agent.config.exposure`.
    return ({"bind_addr": ip} if ip else {}) | ({"ports.serf_lan": port} if port else {})


def _advertise(text: str) -> dict[str, Any]:
    ip, port = _split_port(text)
    return {"advertise_addr": ip} | ({"advertise_port": port} if port else {})


def _interface(name: str) -> dict[str, Any]:
    """Bind to the interface's first address that is not link-local, as Serf does."""
    if not name:
        return {}
    steps = (
        "GetAllInterfaces",
        f'include "name" {json.dumps(f"^{re.escape(name)}$")}',
        'exclude "flags" "link-local unicast"',
        'sort "type"',
        'attr "address"',
    )
    return {"bind_addr": f"{{{{ {' | '.join(steps)} }}}}"}


def _profile(name: str) -> dict[str, Any]:
    if name not in _PROFILES:
        raise ValueError(f'"{name}" is not lan, wan or local')
    return {f"gossip_lan.{key}": value for key, value in _PROFILES[name].items()}


def _keyring_file(path: str) -> dict[str, Any]:
    if not path:
        return {}
    raise ValueError(KEYRING_ADVICE)


TRANSLATED: Mapping[str, tuple[str, Callable[[str], dict[str, Any]]]] = {
    "advertise": ("`advertise_addr` and `advertise_port`", _advertise),
    "interface": ("`bind_addr`, the address of the interface", _interface),
    "bind": ("`bind_addr` and `ports.serf_lan`", _bind),
    "encrypt_key": ("`encrypt`", lambda text: {"encrypt": text}),
    "keyring_file": ("refused: copy it to `serf/local.keyring` in `data_dir`", _keyring_file),
    "profile": ("`gossip_lan`", _profile),
    "snapshot_path": ("`snapshot_file`", lambda text: {"snapshot_file": text}),
}
"""Keys that need translation, each with its documentation and its conversion function."""

_SHARED = {
    *SAME,
    "enable_syslog",
    "protocol",
    "statsd_addr",
    "statsite_addr",
    "syslog_facility",
    "tags",
}
_ONLY_SERF = (
    TRANSLATED.keys() | set(WITHOUT_EFFECT) | {"event_handlers", "retry_max_attempts"}
) - _SHARED | {"discover", "tags_file"}  # Consul lacks them, and each may be a Serf file's only key
_ADDED = {"data_dir", "event_handler_send_stderr", "event_handler_timeout", "pid_file"}
"""Our settings that a Serf file may also contain."""


def is_serf_file(document: Mapping[str, Any], ours: Collection[str]) -> bool:
    """Whether a file has a Serf-only key or sets the ``dc`` or ``role`` tag.

    A file that also has non-Serf keys from `ours`, our top-level keys, does not count. Its Serf key
    is probably a mistake, and Serf's defaults would be a surprise.
    """
    keys = {key.lower() for key in document}
    tags = document.get("tags")
    special = isinstance(tags, dict) and not tags.keys().isdisjoint(_TAGS)
    if not special and keys.isdisjoint(_ONLY_SERF):
        return False
    return keys.isdisjoint(set(ours) - _ONLY_SERF - _SHARED - _ADDED)


def serf_keys(document: Mapping[str, Any]) -> set[str]:
    """Return a file's Serf-only keys. Tags are no proof, as our files may set them too."""
    return _ONLY_SERF & {key.lower() for key in document}


def translate(document: Mapping[str, Any]) -> tuple[dict[str, Any], dict[str, str], list[str]]:
    """Translate a Serf file to our settings.

    Returns:
        The values by dotted key, the original name of each renamed key, and the error messages.
    """
    given = {key.lower(): value for key, value in document.items() if value is not None}
    given.pop("protocol", None)  # Serf's numbering, not Consul's; all versions are supported
    names: dict[str, str] = {}
    errors = []
    tags = given.get("tags")
    if isinstance(tags, dict):
        moved = {setting: tags[tag] for tag, setting in _TAGS.items() if tag in tags}
        names |= {setting: f"tags.{tag}" for tag, setting in _TAGS.items()}
        given |= {"tags": {tag: text for tag, text in tags.items() if tag not in _TAGS}} | moved
    for key, (_, change) in TRANSLATED.items():
        if key not in given:
            continue
        value = given.pop(key)
        try:
            if not isinstance(value, str):
                raise ValueError("expects a string")
            found = change(value)
        except ValueError as error:
            errors.append(f"key {key}: {error}")
        else:
            if found.get("bind_addr") == _EVERYWHERE and "bind_addr" in names:
                del found["bind_addr"]  # the interface gives the address, and `bind` only the port
            given |= found
            names |= dict.fromkeys(found, key)
    if (attempts := "retry_max_attempts") in given:
        given["retry_max"], names["retry_max"] = given.pop(attempts), attempts
    return given, names, errors


def _split_port(text: str) -> tuple[str, int]:
    """Split an address from its port, which is 0 if absent. IPv6 with a port needs brackets."""
    host, colon, port = text.rpartition(":")
    if colon and port.isdecimal() and (":" not in host or host.startswith("[")):
        return host, int(port)
    return text, 0
