"""Saves and applies the changes of a node's keyring, and remembers the removed keys.

    waiting --its turn--> judged --changes the ring--> being saved --saved--> applied, done
                            |                              |
                            | refused, or nothing to do    | not saved
                            v                              v
                          done                     done, ring as before

Changes are applied one at a time. With a keyring file, a change is applied and confirmed only after
it is saved, so a confirmed key survives a restart. The messages are Serf's.
"""

from collections import Counter, deque
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable, Sequence

from gossip.wire.keyring import Keyring, KeyringError, key_id
from gossip.wire.retired import RETIRED_MAX
lazy from gossip.serf.state import SerfState

__all__ = ["INSTALL", "REMOVE", "USE", "KeyChange", "KeyChanges", "KeyStep"]

INSTALL, USE, REMOVE = "install-key", "use-key", "remove-key"
MAX_WAITING = 64
"""Changes that wait while one is being saved; further ones are refused."""
MAX_KEYS = 64
"""Most keys in a ring. An undecryptable packet costs one attempt per key."""

_OPERATIONS: dict[str, Callable[[Keyring, bytes], None]] = {
    INSTALL: Keyring.install,
    USE: Keyring.use,
    REMOVE: Keyring.remove,
}

type _OnDone = Callable[[str | None, float], None]


@dataclass(slots=True, frozen=True)
class KeyChange:
    """A keyring change that must be saved before it takes effect.

    Attributes:
        keys: the whole ring afterwards, primary first.
        saved: call once with the error message, or None on success, and the driver's time.
    """

    keys: tuple[bytes, ...] = field(repr=False)
    saved: _OnDone


@dataclass(slots=True, frozen=True)
class KeyStep:
    """`INSTALL`, `USE` or `REMOVE`, and its key."""

    operation: str
    key: bytes = field(repr=False)


class _Request(NamedTuple):
    steps: Sequence[KeyStep]
    on_done: _OnDone


class KeyChanges:
    """The changes of one node's keyring. `save` is None for a keyring kept only in memory.

    Attributes:
        removals: the ID of each removed key, once for each of its removals, oldest first. It includes
            the removals that other members have reported. A change replaces the tuple.
    """

    def __init__(self, serf: SerfState, save: Callable[[KeyChange], None] | None) -> None:
        self.removals: tuple[int, ...] = ()
        self._serf = serf
        self._save = save
        self._waiting: deque[_Request] = deque()
        self._saving = False

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The keys in use, primary first. Empty without encryption."""
        ring = self._serf.keyring
        return ring.keys if ring else ()

    def request(self, steps: Sequence[KeyStep], on_done: _OnDone, now: float) -> None:
        """Take all of these steps, or none. `on_done` gets the error or None, and the local time."""
        if len(self._waiting) >= MAX_WAITING:
            on_done(f"{MAX_WAITING} keyring changes are waiting already", now)
        else:
            self._waiting.append(_Request(steps, on_done))
            self._next(now)

    @property
    def is_saved(self) -> bool:
        """Whether the keys outlast a restart."""
        return self._save is not None

    def unknown_removals(self, reported: Iterable[int]) -> Counter[int]:
        """Return by key how many more removals another member reports than this one knows."""
        return Counter(reported) - Counter(self.removals)

    def note_removals(self, reported: Iterable[int], *, kept: Iterable[int]) -> None:
        """Remember the removals that another member reports.

        Those of a key that this member has count only if it is among the `kept` ones, which were
        installed afterwards. They fill only the room that is left, so no other member can displace
        our own removals.
        """
        held = set(map(key_id, self.keys)).difference(kept)
        news = [one for one in self.unknown_removals(reported).elements() if one not in held]
        room = RETIRED_MAX - len(self.removals)
        if news and room > 0:
            self.removals = (*news[-room:], *self.removals)

    def _next(self, now: float) -> None:
        while self._waiting and not self._saving:
            self._begin(self._waiting.popleft(), now)

    def _begin(self, request: _Request, now: float) -> None:
        keys = self.keys
        changed = Keyring(keys)
        try:
            _take(request.steps, changed)
        except KeyringError as error:
            request.on_done(str(error), now)
            return
        if len(changed) > max(MAX_KEYS, len(keys)):
            request.on_done(f"keyring has {len(keys)} keys, the limit is {MAX_KEYS}", now)
        elif changed.keys == keys:
            request.on_done(None, now)
        elif self._save is None:
            self._apply(request, now)
        else:
            self._saving = True
            self._save(KeyChange(changed.keys, partial(self._saved, request)))

    def _saved(self, request: _Request, error: str | None, now: float) -> None:
        now = self._serf.membership.local.enter(now)
        self._saving = False
        if error is None:
            self._apply(request, now)
        else:
            request.on_done(f"Failed to write keyring file: {error}", now)
        self._next(now)

    def _apply(self, request: _Request, now: float) -> None:
        ring = self._serf.keyring
        assert ring  # noqa: S101 - callers check that, and a ring never becomes empty
        before = ring.keys
        _take(request.steps, ring)
        removed = [key_id(key) for key in before if key not in ring.keys]
        self.removals = (*self.removals, *removed)[-RETIRED_MAX:]
        request.on_done(None, now)


def _take(steps: Iterable[KeyStep], ring: Keyring) -> None:
    for step in steps:
        _OPERATIONS[step.operation](ring, step.key)
