"""Answers the queries that list or change the keyring. The messages are Serf's.

Our commands add a claim and a purpose to an install; see `gossip.wire.serf.KeyRequest`.
"""

from functools import partial
lazy from collections.abc import Callable

from gossip.errors import WireError
from gossip.serf.keys.changes import INSTALL, REMOVE, USE, KeyChanges, KeyStep
from gossip.serf.keys.claims import Claims
from gossip.serf.keys.repeats import InstallRepeats
from gossip.serf.queries.incoming import deadline_of
from gossip.swim.outbox import Routine
from gossip.wire.keyring import encode_key, fingerprint
from gossip.wire.serf import KeyPurpose, KeyRequest, KeyResponse, Query, decode_serf
lazy from gossip.serf.keys.returns import KeyReturns
lazy from gossip.serf.queries.incoming import Queries
lazy from gossip.serf.state import SerfState

__all__ = ["KeyQueries"]

NOT_ENCRYPTED = "No keyring to modify (encryption not enabled)"
NOTHING_TO_LIST = "Keyring is empty (encryption not enabled)"


class KeyQueries:
    """Answers the key queries for a node."""

    def __init__(
        self, serf: SerfState, queries: Queries, changes: KeyChanges, returns: KeyReturns
    ) -> None:
        self.repeats = InstallRepeats(serf, changes)
        self._serf = serf
        self._queries = queries
        self._changes = changes
        self._returns = returns
        self._claims = Claims()

    def handlers(self) -> dict[str, Callable[[Query, float], None]]:
        """Return the handlers by query name."""
        changes = {name: partial(self._handle_change, name) for name in (INSTALL, USE, REMOVE)}
        return {**changes, "list-keys": self._handle_list}

    def _handle_list(self, query: Query, now: float) -> None:
        keys = [encode_key(key) for key in self._changes.keys]
        if not keys:
            self._answer(query, now, refused=NOTHING_TO_LIST)
            return
        text = ""
        for count in range(len(keys), -1, -1):
            if count < len(keys):
                text = f"truncated key list response, showing first {count} of {len(keys)} keys"
            answer = KeyResponse(result=True, message=text, keys=keys[:count], primary_key=keys[0])
            encoded = answer.encode()
            if self._queries.response(query, encoded) is not None:
                break
        self._queries.answer(query, encoded, now)

    def _handle_change(self, operation: str, query: Query, now: float) -> None:
        try:
            request = decode_serf(query.payload)
        except WireError:
            request = None
        if not isinstance(request, KeyRequest):
            self._answer(query, now, refused="key request is malformed")
            return
        if not self._changes.keys:
            self._answer(query, now, refused=NOT_ENCRYPTED)
            return
        step = KeyStep(operation, request.key)
        on_done = partial(self._end, query, step, deadline_of(query, now))
        if refusal := self._settle_claim(request, query, now):
            on_done(refusal, now)
        elif request.purpose == KeyPurpose.CHANGE:
            self._changes.request([step], on_done, now)
        elif request.purpose == KeyPurpose.LIST:
            self._handle_list(query, now)
        else:
            self._answer(query, now, refused=None)

    def _settle_claim(self, request: KeyRequest, query: Query, now: float) -> str | None:
        """Grant or release the claim of a request, if it has one. Return the refusal, if any."""
        if not request.claim:
            return None
        if request.purpose == KeyPurpose.RELEASE:
            self._claims.release(request.claim, query.ltime)
            return None
        return self._claims.grant(request.claim, query.ltime, self._serf.driver_time(now))

    def _end(
        self, query: Query, step: KeyStep, deadline: float, error: str | None, now: float
    ) -> None:
        if step.operation == INSTALL and error is None:
            self.repeats.begin(step, query, now)
            self._returns.note_install(step.key)
        text = (
            f"keyring: {step.operation} {fingerprint(step.key)}, asked by "
            f"{query.source_node!r}: {error or 'done'}"
        )
        self._serf.membership.sender.notice(text if error else Routine(text))
        if now > deadline:
            self._serf.stats["query_responses_late"] += 1
        else:
            self._answer(query, now, refused=error)

    def _answer(self, query: Query, now: float, *, refused: str | None) -> None:
        if refused is not None:
            self._serf.stats["key_queries_refused"] += 1
        answer = KeyResponse(result=refused is None, message=refused or "", keys=[], primary_key="")
        self._queries.answer(query, answer.encode(), now)
