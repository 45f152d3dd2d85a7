"""The election state that a candidate keeps on disk. `agent.model.tags` explains the claim.

<data_dir>/leadership.json   {"since": 1766166424000, "term": 1, "leader": ""}
"""

import json
from dataclasses import dataclass
from typing import Any
lazy from pathlib import Path

from agent.model.tags import MAX_SINCE, MAX_TERM, Claim
from gossip.errors import ConfigError
from gossip.system.files import write_private

__all__ = ["FILE", "ElectionRecord", "load_record", "save_record"]

FILE = "leadership.json"


@dataclass(slots=True, frozen=True)
class ElectionRecord:
    """The election state that a candidate keeps across restarts.

    Attributes:
        claim: our own claim while we lead, otherwise the leader's last known claim, whose line we
            may continue. A server in development mode always keeps its own.
        leader: the name of the server we follow; empty while we lead.
    """

    claim: Claim
    leader: str = ""

    @property
    def leads(self) -> bool:
        """Whether this server leads."""
        return not self.leader


def load_record(path: Path) -> ElectionRecord | None:
    """Read the record, or return None if the file is missing. Blocks.

    Raises:
        ConfigError: the file is unreadable or damaged.
    """
    try:
        data: Any = json.loads(path.read_bytes())
        since, term, leader = data["since"], data["term"], data["leader"]
        if not (_is_number(since, MAX_SINCE) and _is_number(term, MAX_TERM)):
            raise ValueError("since or term is not an integer in range")
        if not isinstance(leader, str):
            raise TypeError("leader is not a string")
    except FileNotFoundError:
        return None
    except OSError as error:
        raise ConfigError(f"{path} cannot be read: {error.strerror or error}") from error
    except (ValueError, KeyError, TypeError, RecursionError) as error:
        raise ConfigError(
            f"{path} is damaged: {error!r}. Remove it and start again: if another server of this"
            " datacenter is in bootstrap mode, that one will lead"
        ) from error
    return ElectionRecord(Claim(since, term), leader)


def _is_number(value: object, largest: int) -> bool:
    return type(value) is int and 0 <= value <= largest


def save_record(path: Path, record: ElectionRecord) -> None:
    """Replace the file atomically and sync it to disk. Blocks, and may raise `OSError`."""
    data = {
        "since": record.claim.since,
        "term": record.claim.term,
        "leader": record.leader,
    }
    write_private(path, json.dumps(data).encode() + b"\n")
