"""Key queries require encryption, even on members that still allow plain packets."""

from base64 import b64encode, urlsafe_b64encode
from typing import Any

import pytest

from gossip.serf.queries.incoming import IN_THE_CLEAR
from gossip.serf.queries.outgoing import KEY_QUERIES, Question
from gossip.wire.keyring import Keyring, encode_key
from gossip.wire.messages import UserMessage, decode_message
from gossip.wire.packet import PacketCodec
from gossip.wire.serf import (
    KeyRequest,
    KeyResponse,
    Query,
    QueryFlag,
    QueryResponse,
    Relay,
    SerfMessage,
    UserEvent,
    decode_serf,
)
from gossip.wire.stream import StreamCodec
from gossip.wire.values import NodeFilter
from tests.support.rigs import PORT, STRANGER, NodeRig, address_of, ip_of
lazy from gossip.events import QueryReply
lazy from gossip.wire.address import Address

KEY, NEW = bytes(range(32)), b"\x01" * 32
ROLLING_OUT: dict[str, Any] = {"verify_incoming": False, "verify_outgoing": False}
CHANGES = ["_serf_install-key", "_serf_use-key", "_serf_remove-key"]
ASKER = address_of("ann")


def nonce() -> bytes:
    return bytes(12)


CLEAR = PacketCodec(new_nonce=nonce)
SEALED = PacketCodec(keyring=Keyring([KEY]), new_nonce=nonce)
OPENING = PacketCodec(keyring=Keyring([KEY, NEW]), new_nonce=nonce, verify_incoming=False)


def key_query(name: str = "_serf_list-keys", key: bytes = b"", **changes: Any) -> Query:
    fields: dict[str, Any] = {
        "ltime": 5, "id": 1, "addr": ip_of("ann"), "port": PORT, "source_node": "ann",
        "filters": [], "flags": 0, "relay_factor": 0, "timeout_ns": 10**9,
        "name": name, "payload": KeyRequest(key).encode(),
    }  # fmt: skip
    return Query(**(fields | changes))


class Rig(NodeRig):
    """A member that has a key while encryption is rolled out, among members that may have none."""

    def __init__(self, *, keys: tuple[bytes, ...] = (KEY,), **settings: Any) -> None:
        super().__init__(keys=keys, **(ROLLING_OUT | settings))
        for name in ("ann", "bob", "cy"):
            self.learn(name)

    def get(self, message: SerfMessage, codec: PacketCodec, source: Address = STRANGER) -> None:
        (packet,) = codec.encode([UserMessage(message.encode()).encode()])
        self.node.receive_packet(packet, source, self.now)

    def left(self) -> tuple[list[tuple[SerfMessage, Address]], list[tuple[SerfMessage, Address]]]:
        """The Serf messages that left in the clear, and those that left sealed."""
        clear: list[tuple[SerfMessage, Address]] = []
        sealed: list[tuple[SerfMessage, Address]] = []
        for data, to in self.node.take_packets():
            messages = map(decode_message, OPENING.decode(data))
            left = sealed if OPENING.sealed else clear
            left += [(decode_serf(m.payload), to) for m in messages if isinstance(m, UserMessage)]
        return clear, sealed

    def ring(self) -> tuple[bytes, ...]:
        return self.node.keyring.keys if self.node.keyring else ()


def refusal(message: SerfMessage) -> str:
    assert isinstance(message, QueryResponse)
    answer = decode_serf(message.payload)
    assert isinstance(answer, KeyResponse)
    assert (answer.result, answer.keys, answer.primary_key) == (False, [], "")
    return answer.message


# Key queries of others


@pytest.mark.parametrize("name", sorted(KEY_QUERIES))
def test_a_key_query_in_the_clear_is_refused_with_the_reason_and_not_forwarded(name: str) -> None:
    rig = Rig()

    rig.get(key_query(name, NEW, flags=QueryFlag.ACK), CLEAR)
    rig.advance(2)

    clear, sealed = rig.left()
    assert [(refusal(message), to) for message, to in clear] == [(IN_THE_CLEAR, ASKER)]
    assert sealed == []
    assert rig.queued("queries") == []
    assert rig.ring() == (KEY,)
    assert rig.stats["key_queries_in_clear"] == 1


def test_encrypted_list_query_gets_only_encrypted_answers() -> None:
    rig = Rig()

    rig.get(key_query(relay_factor=2, flags=QueryFlag.ACK), SEALED, source=ASKER)

    clear, sealed = rig.left()
    assert clear == []
    direct = [m for m, to in sealed if to == ASKER and isinstance(m, QueryResponse)]
    assert [m.flags for m in direct] == [QueryFlag.ACK, 0]
    assert encode_key(KEY).encode() in direct[1].payload
    assert [type(m) for m, _ in sealed].count(Relay) == 4


@pytest.mark.parametrize("name", CHANGES)
def test_encrypted_change_is_applied_and_forwarded_encrypted(name: str) -> None:
    rig = Rig(keys=(KEY, NEW))

    rig.get(key_query(name, NEW), SEALED, source=ASKER)
    rig.advance(5)

    clear, sealed = rig.left()
    assert clear == []
    assert {to for m, to in sealed if isinstance(m, Query)} == {address_of("bob"), address_of("cy")}
    assert (
        rig.ring()
        == {"install-key": (KEY, NEW), "use-key": (NEW, KEY), "remove-key": (KEY,)}[
            name.removeprefix("_serf_")
        ]
    )


def test_other_messages_are_sent_separately_from_key_queries() -> None:
    rig = Rig()

    rig.get(key_query(), SEALED, source=ASKER)
    rig.get(UserEvent(7, "deploy", b"v2", coalesce=False), CLEAR, source=ASKER)
    rig.advance(5)

    clear, sealed = rig.left()
    assert {type(message) for message, _ in clear} == {UserEvent}
    assert UserEvent not in {type(message) for message, _ in sealed}


def test_with_verify_outgoing_all_messages_share_one_packet() -> None:
    rig = Rig(verify_incoming=True, verify_outgoing=True)

    rig.get(key_query(), SEALED, source=ASKER)

    assert rig.left()[0] == []


@pytest.mark.parametrize("sealed", [False, True])
def test_relayed_answer_keeps_its_encryption(*, sealed: bool) -> None:
    rig = Rig()
    answer = QueryResponse(5, 1, "bob", 0, b"\x08keys")
    relay = Relay(ip_of("ann"), PORT, "ann", answer.encode())

    rig.get(relay, SEALED if sealed else CLEAR)

    assert rig.left()[sealed] == [(answer, ASKER)]
    assert rig.left()[not sealed] == []


def test_a_relay_does_not_encrypt_what_came_in_the_clear() -> None:
    """Encrypting a relayed key query would make it look as if a member had sent it."""
    rig = Rig(verify_outgoing=True)
    query = key_query("_serf_install-key", NEW)

    rig.get(Relay(ip_of("bob"), PORT, "bob", query.encode()), CLEAR)

    assert rig.left() == ([], [])
    assert rig.stats["relays_refused"] == 1


@pytest.mark.parametrize("sealed", [False, True])
def test_over_tcp_a_key_query_has_to_be_encrypted_too(*, sealed: bool) -> None:
    rig = Rig()
    codec = StreamCodec(keyring=Keyring([KEY]) if sealed else None, new_nonce=nonce)
    exchange = rig.node.accept(STRANGER, rig.now)
    assert exchange is not None
    query = key_query("_serf_install-key", NEW)

    message = UserMessage(query.encode()).encode_stream()
    exchange.receive_data(codec.encode(message, dialer=True), rig.now)

    assert rig.ring() == ((KEY, NEW) if sealed else (KEY,))
    assert rig.stats["key_queries_in_clear"] == (not sealed)


def test_a_thousand_key_queries_in_the_clear_are_one_line_in_the_log() -> None:
    rig = Rig()

    for number in range(1000):
        rig.get(key_query("_serf_install-key", NEW, id=number), CLEAR)
    first = rig.node.take_notices()
    rig.advance(61)
    rig.get(key_query(id=2000), CLEAR)

    (line,) = first
    assert line == (
        "refused a key query that was not encrypted (_serf_install-key, from 'ann' at 10.250.0.1:7946): "
        "if it was yours, repeat it on a member that encrypts with the pool's key"
    )
    assert len(rig.node.take_notices()) == 1
    assert rig.stats["key_queries_in_clear"] == 1001


def test_a_refusal_that_exceeds_the_limit_of_answers_is_counted_and_dropped() -> None:
    rig = Rig(query_response_size_limit=64)

    rig.get(key_query(), CLEAR)

    assert rig.left() == ([], [])
    assert rig.stats["query_responses_too_large"] == 1


def test_a_refusal_is_not_relayed() -> None:
    """Relaying would let an outsider amplify traffic towards any address."""
    rig = Rig()

    rig.get(key_query(relay_factor=2), CLEAR)

    assert [to for _, to in rig.left()[0]] == [ASKER]


def test_only_members_matching_the_filter_refuse() -> None:
    rig = Rig()
    somebody_else = NodeFilter(["bob"]).encode()

    rig.get(key_query(filters=[somebody_else]), CLEAR)

    assert rig.left() == ([], [])


# Key queries of our own


def ask(rig: Rig, name: str, key: bytes) -> list[QueryReply]:
    replies: list[QueryReply] = []
    rig.node.query(
        Question(name, KeyRequest(key).encode()),
        rig.now,
        on_reply=lambda reply, _now: replies.append(reply),
        on_closed=lambda _now: None,
    )
    return replies


def test_own_key_queries_are_always_encrypted() -> None:
    rig = Rig()

    ask(rig, "_serf_install-key", NEW)
    rig.advance(2)

    clear, sealed = rig.left()
    assert clear == []
    assert {to for _, to in sealed} == {address_of(name) for name in ("ann", "bob", "cy")}


def test_an_answer_in_the_clear_is_ignored() -> None:
    rig = Rig()
    replies = ask(rig, "_serf_install-key", NEW)
    (query,) = rig.queued("queries")
    assert isinstance(query, Query)
    yes = QueryResponse(query.ltime, query.id, "bob", 0, KeyResponse(True, "", [], "").encode())
    replies.clear()

    rig.get(yes, CLEAR)
    forged = list(replies)
    rig.get(yes, SEALED)

    assert forged == []
    assert len(replies) == 1
    assert rig.stats["key_answers_in_clear"] == 1
    (notice,) = (line for line in rig.node.take_notices() if "not encrypted" in line)
    assert notice.startswith(
        "ignored an answer to a key query that was not encrypted (from 'bob' at "
    )


def test_member_without_keys_omits_the_key_from_its_query() -> None:
    rig = Rig(keys=())

    replies = ask(rig, "_serf_install-key", NEW)
    rig.advance(2)

    packets = [data for data, _ in rig.node.take_packets()]
    assert len(replies) == 1
    assert packets
    for text in (NEW, b64encode(NEW), urlsafe_b64encode(NEW), NEW.hex().encode()):
        assert not any(text in data for data in packets)
