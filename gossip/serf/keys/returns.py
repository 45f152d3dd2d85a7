"""Catches up with the key changes that this member has missed. No key travels for that.

A *retired* key is one that was removed and not installed again. Each push/pull lists the IDs of the
sender's retired keys, each as often as the key was removed. It also lists the earlier removals of the
sender's installed keys, so that newcomers learn their counts. There are two rules.

**A removed spare key is dropped.** A member drops a spare key if a push/pull lists more removals of it
than the member knows. The count tells a missed removal from an outdated list. For example, K is removed
and installed again while D is off. D then lists one removal of K, which the others know, so they keep
K. The others may have forgotten that removal, so a member also keeps a key that a command has installed
since its start and since the last failure: it cannot have missed a removal. The primary key is never
dropped. Neither are the configured spare keys of a member without a keyring file, which each start would
bring back.

**The configured key replaces an outdated one.** If the stored keyring has another primary key, the
configured key may be a *candidate*; `gossip.datadir.owner.has_candidate` decides. The member accepts
nothing under it. When a join fails for lack of a common key, the member asks that peer about its keys,
under the candidate. The member switches and joins the peer if the answer proves two things:

* The peer's pool has moved from our primary key to the candidate. The answer is encrypted with the
  candidate, and lists our primary key as retired or as a spare.
* It is our pool, and not a staging pool that once had the same key. That is assumed if the member's
  seeds are its former ones. With new seeds, the peer must list this member at its address.

For example, C is off while A and B rotate from the key K to the key L. With only K, C stays out,
like a stolen disk. With L in its configuration, C learns from A that K is retired, and switches to L.
"""

from copy import copy
from functools import partial
lazy from collections.abc import Callable, Container, Sequence

from gossip.errors import WireError
from gossip.serf.keys.changes import INSTALL, REMOVE, USE, KeyStep
from gossip.swim.exchange import RequestExchange
from gossip.swim.outbox import Routine
from gossip.wire.keyring import UNDECRYPTABLE, Keyring, fingerprint, key_id
from gossip.wire.messages import UserMessage
from gossip.wire.retired import RetiredAnswer, RetiredRequest
from gossip.wire.serf import decode_serf
from gossip.wire.stream import StreamReader
lazy from gossip.serf.keys.changes import KeyChanges
lazy from gossip.serf.state import SerfState
lazy from gossip.swim.exchange import Exchange
lazy from gossip.swim.local import LocalState
lazy from gossip.wire.address import Address
lazy from gossip.wire.state import StateSync

__all__ = ["KeyReturns"]

MAX_ASKED = 8
"""Peers that are asked under the candidate at a time."""

type _JoinPeers = Callable[[Sequence[tuple[str, Address]], float], object]


class CandidateExchange(RequestExchange):
    """Asks a peer about its keys. Both directions are encrypted with one key outside the ring."""

    def __init__(self, local: LocalState, address: Address, key: bytes, now: float) -> None:
        own = local.own.info
        request = RetiredRequest(own.name, own.addr, own.port)
        super().__init__(local, address, request.encode(), now)
        self._codec = copy(local.stream_codec)
        self._codec.keyring = Keyring([key])
        self._codec.verify_incoming = True
        self._codec.verify_outgoing = True
        self.reader = StreamReader(self._codec, dialer=True)

    def _send_bulk(self, payload: bytes) -> None:
        self._out += self._codec.encode(UserMessage(payload).encode_stream(), dialer=True)


class KeyReturns:
    """Both rules for one node. `join` is `Node.join_remembered`.

    Attributes:
        has_candidate: set before the first input, if the first configured key is a candidate.
        has_new_seeds: see `gossip.serf.node.Node.note_new_seeds`.
    """

    def __init__(self, serf: SerfState, changes: KeyChanges, *, join: _JoinPeers) -> None:
        self.has_candidate = False
        self.has_new_seeds = False
        self._serf = serf
        self._changes = changes
        self._join = join
        self._asked: set[Address] = set()
        self._is_switching = False
        self._witnessed: set[int] = set()  # the keys of which no removal can have been missed

    def announced(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Return the removals of the retired keys, and of the keys that were installed again."""
        held = set(map(key_id, self._changes.keys))
        removals = self._changes.removals
        retired = tuple(one for one in removals if one not in held)
        return retired, tuple(one for one in removals if one in held)

    # Spare keys

    def note_install(self, key: bytes) -> None:
        """Note that a command has installed a key."""
        self._witnessed.intersection_update(map(key_id, self._changes.keys))
        self._witnessed.add(key_id(key))

    def note_failure(self) -> None:
        """Note that this member may have been cut off: it was accused or paused, or another has failed."""
        self._witnessed.clear()

    def see_removals(self, state: StateSync, now: float) -> None:
        """Take the lists of a push/pull, unless an outsider could have sent them in plain text."""
        changes, config = self._changes, self._serf.config
        if not (changes.keys and config.verify_incoming):
            return
        missed = changes.unknown_removals(state.retired).keys() - self._witnessed
        configured = () if changes.is_saved else config.keys[1:]
        for key in changes.keys[1:]:
            if key_id(key) in missed and key not in configured:
                text = (
                    f"keyring: {REMOVE} {fingerprint(key)}, which {state.sender!r} lists as removed"
                )
                changes.request([KeyStep(REMOVE, key)], partial(self._log, text), now)
        changes.note_removals(state.retired, kept=self._witnessed)
        changes.note_removals(state.restored, kept=state.restored)

    def _log(self, text: str, error: str | None, _now: float) -> None:
        notice = f"{text}: {error}" if error else Routine(f"{text}: done")
        self._serf.membership.sender.notice(notice)

    # The configured key

    @property
    def is_trying_candidate(self) -> bool:
        """Whether a peer is being asked, or the switch is being saved."""
        return bool(self._asked) or self._is_switching

    def _candidate(self) -> bytes | None:
        if not self.has_candidate or self._is_switching or not self._serf.is_staying():
            return None
        key = self._serf.config.keys[0]
        return None if key == self._changes.keys[0] else key

    def note_failed_join(self, join: Exchange, now: float) -> None:
        """Try the candidate on a peer with which this member has no key in common."""
        key = self._candidate()
        if key is None or UNDECRYPTABLE not in (join.error or ""):
            return
        if join.address not in self._asked and len(self._asked) < MAX_ASKED:
            self._asked.add(join.address)
            exchange = CandidateExchange(self._serf.membership.local, join.address, key, now)
            exchange.on_done(self._answered)
            self._serf.membership.sender.dial(exchange)

    def answer(self, request: RetiredRequest, exchange: Exchange) -> bytes | None:
        """Answer a peer that has asked with one of our keys."""
        if not exchange.reader.sealed:
            return None
        member = self._serf.members.get(request.sender)
        return RetiredAnswer(
            self._serf.config.name,
            self.announced()[0],
            spares=tuple(map(key_id, self._changes.keys[1:])),
            lists_asker=member is not None and member.info.lives_at(request.addr, request.port),
        ).encode()

    def _answered(self, exchange: Exchange, now: float) -> None:
        assert isinstance(exchange, CandidateExchange)  # noqa: S101 - see note_failed_join
        self._asked.remove(exchange.address)
        try:
            answer = decode_serf(exchange.take_answer())
        except WireError:  # also without an answer
            return
        key = self._candidate()
        if key is None or not isinstance(answer, RetiredAnswer):
            return
        primary = self._changes.keys[0]
        missed = self._changes.unknown_removals(answer.retired)
        text = f"keyring: switch to the configured key {fingerprint(key)} of {answer.sender!r}"
        if doubt := self._doubt(answer, missed):
            self._serf.membership.sender.notice_refusal(f"{text}: refused, because {doubt}", now)
            return
        removed = [one for one in self._changes.keys if key_id(one) in missed and one != key]
        steps = [KeyStep(INSTALL, key), KeyStep(USE, key), *(KeyStep(REMOVE, k) for k in removed)]
        text += f", whose pool has replaced {fingerprint(primary)}"
        self._is_switching = True
        peer = answer.sender, exchange.address
        self._changes.request(steps, partial(self._switched, text, peer), now)

    def _doubt(self, answer: RetiredAnswer, missed: Container[int]) -> str:
        """Return why an answer does not prove a rotation of our pool, or "" if it does."""
        primary = key_id(self._changes.keys[0])
        if primary not in missed and primary not in answer.spares:
            return f"it knows of no rotation from the stored key {primary:016x}"
        if self.has_new_seeds and not answer.lists_asker:
            return "all join addresses are new and it does not list this member, so it may be of another pool"
        return ""

    def _switched(
        self, text: str, peer: tuple[str, Address], error: str | None, now: float
    ) -> None:
        self._is_switching = False
        self._log(text, error, now)
        if error is None and self._serf.is_staying():
            self.has_candidate = False
            self._join([peer], now)
