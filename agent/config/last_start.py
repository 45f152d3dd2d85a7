"""Reads what earlier starts have left in the data directory.

It writes and locks nothing, so it works before a start and beside a running agent. A file that
cannot be read counts as missing, and the start reports it. The readers are imported late, because
an agent with a key needs none of them before it opens its ports.
"""

from contextlib import suppress
lazy from pathlib import Path

from gossip.system.paths import is_file, may_exist
lazy from agent.config.schema import AgentConfig
lazy from gossip.datadir.owner import Owner
lazy from gossip.serf.snapshot import mentioned_members
lazy from gossip.system.record_file import intact_records

__all__ = ["former_peers", "has_wan_files", "last_owner"]


def last_owner(config: AgentConfig, pool: str) -> Owner | None:
    """Return the record of the last start of pool ``local`` (LAN) or ``remote`` (WAN)."""
    if not (content := _content(config.owner_path(pool))):
        return None
    with suppress(OSError, IndexError):
        return intact_records(content, Owner)[-1]
    return None


def has_wan_files(config: AgentConfig) -> bool:
    """Whether the WAN pool has run before, or was given a keyring."""
    files = (config.keyring_path, config.snapshot_path, config.owner_path)
    paths = filter(None, (path_of("remote") for path_of in files))
    return any(may_exist(path, follow_symlinks=False) for path in paths)


def former_peers(config: AgentConfig) -> list[str]:
    """Return the IP addresses of the peers in the snapshots, and the one at which they knew us.

    Peers that have left count too: each client leaves when its service stops for an upgrade.
    """
    hosts: list[str] = []
    for pool, suffix in (("local", ""), ("remote", f".{config.datacenter}")):
        if not (content := _content(config.snapshot_path(pool))):
            continue
        peers = mentioned_members(content)
        own = peers.pop(config.node_name + suffix, None)
        if owner := last_owner(config, pool):  # a container has a new name after each replacement
            own = peers.pop(owner.name, own)
            for name in owner.former_names:
                peers.pop(name, None)
        hosts += filter(None, peers.values())
        if peers and own:
            hosts.append(own)
    return hosts


def _content(path: Path | None) -> bytes:
    with suppress(OSError, ValueError):
        if path is not None and is_file(path):
            return path.read_bytes()
    return b""
