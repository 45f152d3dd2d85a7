"""The file that keeps the incident IDs of the reported checks and deployments across a restart.

Without it, each restart of an unhealthy member would close its incident, and open another.
"""

import json
import logging
from typing import NamedTuple
lazy from pathlib import Path

from agent.local.reporting.deployments import event_of
from agent.local.reporting.troubles import Trouble, Troubles
from agent.logs.lines import Value
from agent.model.fail_tag import is_key
from gossip.system.files import remove_private, write_private
from gossip.system.paths import ABSENT, exists, may_exist
from gossip.system.records import from_data, to_data
from gossip.system.unreadable import warn_unreadable
lazy from agent.config.schema import AgentConfig

__all__ = ["Restored", "SavedKey", "has_outdated_file", "restore", "save", "saved_keys"]

log = logging.getLogger(__name__)

VERSION = 1
MAX_BYTES = 1 << 20


class SavedKey(NamedTuple):
    """An incident ID with the IDs of its checks. It is stored as JSON, so do not rename a field."""

    key: str
    checks: tuple[str, ...]
    is_incomplete: bool = False


class Restored(NamedTuple):
    """The troubles of the last start. `path` is None if this start must not save its own."""

    troubles: Troubles
    path: "Path | None"


class _Content(NamedTuple):
    """The whole file. A copy of the data directory has another `node`, and takes no incident ID."""

    version: int
    node: str
    keys: tuple[SavedKey, ...]


def _path_of(config: AgentConfig) -> Path | None:
    """Return the file of an agent with a data directory."""
    return config.local_dir and config.local_dir / "reported-checks"


def has_outdated_file(config: AgentConfig) -> bool:
    """Whether an agent starts without the setting, which closes the incidents of its checks. Blocks.

    Left in place, the file would mark the member as unhealthy whenever the setting returns.
    """
    path = _path_of(config)
    return not config.report_checks and path is not None and may_exist(path)


def saved_keys(troubles: Troubles) -> tuple[SavedKey, ...]:
    """Return what there is to save."""
    saved = []
    for key in troubles.keys():  # noqa: SIM118 - not a dict
        checks = (check_id for check_id, one in troubles.by_check.items() if one.key == key)
        saved.append(SavedKey(key, tuple(checks), key in troubles.incomplete))
    return tuple(saved)


def save(path: Path, node: str, keys: tuple[SavedKey, ...]) -> None:
    """Replace the file, or remove it if nothing is reported. Blocks, and may raise `OSError`."""
    if keys:
        write_private(path, json.dumps(to_data(_Content(VERSION, node, keys))).encode())
    elif exists(path):
        remove_private(path)


def restore(config: AgentConfig) -> Restored:
    """Return the reported troubles of the last start. An unusable file gives a warning. Blocks."""
    troubles = Troubles()
    path = _path_of(config)
    if path is None:
        return Restored(troubles, path)
    try:
        content = _read(path)
    except ABSENT:
        return Restored(troubles, path)
    except OSError as error:
        warn_unreadable("the incidents of reported checks", path, error)
        return Restored(troubles, None)
    except (ValueError, RecursionError) as error:
        log.warning(
            "cannot read which checks were reported, so their incidents close file=%s error=%s",
            *(Value(path), Value(error)),
        )
        return Restored(troubles, path)
    for saved in content.keys if content.node == config.node_name else ():
        kept = [one for one in saved.checks if config.report_checks or event_of(one)]
        troubles.by_check |= {one: Trouble(saved.key, is_restored=True) for one in kept}
        if kept and (saved.is_incomplete or len(kept) < len(saved.checks)):
            troubles.incomplete.add(saved.key)
    return Restored(troubles, path)


def _read(path: Path) -> _Content:
    with path.open("rb") as file:
        content = from_data(_Content, json.loads(file.read(MAX_BYTES)))
    if content.version != VERSION:
        raise ValueError(f"its version is not {VERSION}")
    if not all(is_key(one.key) for one in content.keys):
        raise ValueError("its keys are malformed")
    return content
