"""Carries out `gossip.Cluster.ask_owner`: one call that follows its key from owner to owner.

It is tried again only after an error which proves that the handler did not run. Who is asked next
depends on the evidence:

* The owner's process is *gone*: it has said that it is closing, its port is closed, or another member
  has its address. The pool needs seconds to agree, so the key's successor is asked at once.
* The owner only cannot be reached, or has no handler yet. It may still serve others, so the key stays
  with it until the member list says otherwise.
"""

import asyncio
lazy from collections import Counter
lazy from collections.abc import Awaitable, Callable, Mapping

from gossip.errors import (
    AskError,
    AskTimeoutError,
    AskUnsupportedError,
    MemberUnavailableError,
    NoHandlerError,
)
from gossip.events import MemberStatus
lazy from gossip.events import Member
lazy from gossip.view.view import PoolView

__all__ = ["ask_owner"]

FIRST_PAUSE = 0.01
LAST_PAUSE = 0.25
"""The pause between two attempts doubles between these many seconds."""


async def ask_owner(
    view: PoolView,
    key: str | bytes,
    tags: Mapping[str, str] | None,
    ask: Callable[[str, float], Awaitable[bytes]],
    *,
    seconds: float,
    stats: Counter[str],
) -> bytes:
    """Return the owner's answer. `ask` takes a member's name and the seconds that are left."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + seconds
    left = seconds
    pause = FIRST_PAUSE
    gone: set[str] = set()
    while True:
        successors = view.owners(key, len(gone) + 1, tags=tags)
        owner = next((member for member in successors if member.name not in gone), None)
        refusal: AskError
        if owner is None:
            wanted = f" with the tags {dict(tags)}" if tags else ""
            refusal = MemberUnavailableError(f"the key has no owner: no member{wanted} is running")
            gone.clear()  # one of them may restart
        else:
            try:
                return await ask(owner.name, left)
            except (MemberUnavailableError, NoHandlerError) as error:
                refusal = error
            except AskUnsupportedError as error:
                raise AskUnsupportedError(f"{error}; select the owners with tags") from None
            except AskTimeoutError as error:
                # Its text ends with the time of this attempt, but the caller has waited for all.
                unanswered, _, _ = str(error).rpartition(" within ")
                error.args = (f"{unanswered} within {round(seconds, 3):g} s",)
                raise
        if clock() + 2 * pause >= deadline:  # a hasty attempt could end with "perhaps"
            raise refusal
        if owner is not None and _is_gone(view, owner, refusal):
            gone.add(owner.name)
        else:
            await asyncio.sleep(pause)
            pause = min(2 * pause, LAST_PAUSE)
        left = deadline - clock()
        if left <= 0:
            raise refusal
        stats["asks_retried"] += 1


def _is_gone(view: PoolView, owner: Member, refusal: AskError) -> bool:
    if not isinstance(refusal, MemberUnavailableError):
        return False
    return refusal.is_gone or any(
        (member.addr, member.port) == (owner.addr, owner.port)
        for member in view.members()
        if member.name != owner.name and member.status is MemberStatus.ALIVE
    )
