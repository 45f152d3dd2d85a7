"""Leadership: what a server that may lead its datacenter claims, on the disk and in its gossip tag.

A leadership is named by two numbers together. `since` is when its line of leaders began, and `term` counts
the leaders of that line: a successor keeps `since` and raises `term`. So a server that led long ago and
returns ranks behind its successor, and a server that was started by mistake ranks behind both.

    <data_dir>/leadership.json   {"since": 1766166424000, "term": 1, "leader": ""}
    tag `glead`                  1766166424000.1.1      since, term, and 1 while the server leads, else 0

No clock is read to compare two claims, only to make the first one. A clock that jumps later changes nothing.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Self, TypeAlias

from gossip.errors import ConfigError
from gossip.files import write_private

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from gossip.events import Member

__all__ = [
    "LEAD_TAG",
    "LONGEST_TAG",
    "Claim",
    "Rank",
    "Record",
    "follows",
    "load_record",
    "may_lead",
    "rank_of",
    "save_record",
]

Rank: TypeAlias = "tuple[int, int, str, str]"
"""Of two servers that lead, the one with the smaller rank goes on."""

LEAD_TAG = "glead"
"""Short, because all tags of a member share 512 bytes."""
MAX_SINCE = 10**14 - 1
DOUBTFUL = 5 * 10**13
"""Added to `Claim.since` where it should outrank nobody: any line that began at a known time is longer."""
FIRST_RELEASE = 1_700_000_000_000
"""Nobody led before this time. A clock that says so was not set yet when the server started."""
MAX_TERM = 10**9 - 1
LONGEST_TAG = f"{MAX_SINCE}.{MAX_TERM}.1"
"""The longest value of the tag, to see in advance whether all tags fit."""

_TAG = re.compile(r"(\d{1,14})\.(\d{1,9})\.([01])", re.ASCII)


@dataclass(slots=True, frozen=True)
class Claim:
    """One leadership.

    Attributes:
        since: when its line of leaders began, in milliseconds since 1970; more by `DOUBTFUL` for a
            server in development mode, and for one whose clock was not set.
        term: number of this leader in the line.
    """

    since: int
    term: int

    @classmethod
    def first(cls, now: float, *, in_memory: bool = False) -> Self:
        """The claim of a server that never led and follows nobody.

        Args:
            now: the wall clock, in seconds.
            in_memory: its catalog ends with the process, so one that is on a disk goes first.
        """
        since = min(max(int(now * 1000), 0), DOUBTFUL - 1)
        return cls(since + DOUBTFUL * (in_memory or since < FIRST_RELEASE), 1)

    def rank(self, node_id: str, name: str) -> Rank:
        """The longer line goes first, in one line the newer leader, and the node ID decides a tie."""
        return self.since, -self.term, node_id, name

    @property
    def doubtful(self) -> bool:
        """Whether it should outrank nobody, see `DOUBTFUL`."""
        return self.since >= DOUBTFUL

    def succeeded(self) -> Claim:
        """That of the next leader in the line."""
        return Claim(self.since, min(self.term + 1, MAX_TERM))

    def tag(self, *, leads: bool) -> str:
        """The value of `LEAD_TAG`."""
        return f"{self.since}.{self.term}.{leads:d}"

    @classmethod
    def of(cls, tags: Mapping[str, str]) -> tuple[Self, bool] | None:
        """The claim in a member's tags and whether the member leads; None when they have none."""
        found = _TAG.fullmatch(tags.get(LEAD_TAG, ""))
        return found and (cls(int(found[1]), int(found[2])), found[3] == "1")


def may_lead(member: Member) -> bool:
    """Whether a member's tags say that it leads, or would."""
    tags = member.tags
    return tags.get("role") == "consul" and ("bootstrap" in tags or Claim.of(tags) is not None)


def follows(member: Member) -> bool:
    """Whether a server that may lead says that another one does."""
    claimed = Claim.of(member.tags)
    return claimed is not None and not claimed[1]


def rank_of(member: Member) -> Rank:
    """The rank of a server that may lead. One without a claim cannot stop leading, so it goes first."""
    claim, _ = Claim.of(member.tags) or (Claim(-1, 0), True)
    return claim.rank(member.tags.get("id", ""), member.name)


@dataclass(slots=True, frozen=True)
class Record:
    """What a server that may lead remembers across restarts.

    Attributes:
        claim: its own while it leads, else the last one known of the leader, whose line it may continue.
            A server in development mode continues nobody's and always has its own.
        leader: name of the server that it follows; empty while it leads.
    """

    claim: Claim
    leader: str = ""

    @property
    def leads(self) -> bool:
        """Whether this server leads."""
        return not self.leader


def load_record(path: Path) -> Record | None:
    """Read the file; None when there is none. It blocks.

    Raises:
        ConfigError: it cannot be used; the text says why and what to do.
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
    return Record(Claim(since, term), leader)


def _is_number(value: object, largest: int) -> bool:
    return type(value) is int and 0 <= value <= largest


def save_record(path: Path, record: Record) -> None:
    """Replace the file; it is on the disk when this returns. It blocks.

    Raises:
        OSError: the file is as it was.
    """
    data = {
        "since": record.claim.since,
        "term": record.claim.term,
        "leader": record.leader,
    }
    write_private(path, json.dumps(data).encode() + b"\n")
