"""The UUID of this node, which stays the same when its name or address changes."""

import uuid
from pathlib import Path

from gossip.errors import ConfigError
from gossip.system.files import write_private
from gossip.system.ownership import problem_with
lazy from agent.config.schema import AgentConfig

__all__ = ["ensure_node_id"]

_FILE = "node-id"  # as in Consul, so that its data directory can be reused
_MAX_FILE = 1024


def ensure_node_id(config: AgentConfig) -> str:
    """Return the configured UUID, else the stored one, else a new random one.

    A new UUID is written atomically to ``<data_dir>/node-id``, with mode 0600, before it is used.
    In development mode nothing is read or written.

    Raises:
        ConfigError: the file holds no UUID, may be changed by others, or cannot be read or written.
    """
    if config.node_id:
        return config.node_id
    if config.dev or not config.data_dir:
        return str(uuid.uuid4())
    path = Path(config.data_dir) / _FILE
    try:
        with path.open("rb") as file:
            problem = problem_with(path, "node ID file", file=file.fileno())
            text = file.read(_MAX_FILE).decode("ascii", "replace").strip().lower()
    except FileNotFoundError:
        return _create(path)
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror or error}") from error
    if problem:
        raise ConfigError(problem)
    try:
        if str(uuid.UUID(text)) == text:
            return text
    except ValueError:
        pass
    raise ConfigError(f"{path} does not hold a UUID; remove the file to have a new one made")


def _create(path: Path) -> str:
    node_id = str(uuid.uuid4())
    try:
        write_private(path, node_id.encode())
    except OSError as error:
        raise ConfigError(f"cannot write {path}: {error.strerror or error}") from error
    return node_id
