"""Hypothesis strategies: values within the wire's limits, messages, and damaged bytes."""

from dataclasses import replace

from hypothesis import strategies as st

from gossip.wire.ask import AskAnswer, AskRequest, AskState
from gossip.wire.limits import META_MAX, U8_MAX, U16_MAX, U32_MAX, U64_MAX
from gossip.wire.messages import (
    Ack,
    Alive,
    Dead,
    ErrorReply,
    IndirectPing,
    Message,
    Nack,
    Ping,
    PushPull,
    PushPullNode,
    Suspect,
    UserMessage,
)
from gossip.wire.pull import Announce, PullAnswer, PullRequest, RunState
from gossip.wire.receipt import Receipt, ReceiptAnswer, ReceiptQuestion, ReceiptState
from gossip.wire.retained import Comparison, EventSelector, RetainedEvent
from gossip.wire.serf import (
    ConflictResponse,
    JoinIntent,
    KeyRequest,
    KeyResponse,
    LeaveIntent,
    MemberInfo,
    Query,
    QueryResponse,
    Relay,
    SerfMessage,
    StateSync,
    UserEvent,
)
from gossip.wire.user_event import SEQ_MAX, stamped

u8 = st.integers(0, U8_MAX)
u16 = st.integers(0, U16_MAX)
u32 = st.integers(0, U32_MAX)
u64 = st.integers(0, U64_MAX)


def _text(min_size: int, max_size: int) -> st.SearchStrategy[str]:
    """Text decoded from arbitrary bytes, with surrogates for invalid UTF-8."""
    as_bytes = st.one_of(
        st.text(max_size=max_size // 4 or 1).map(str.encode), st.binary(max_size=max_size)
    )
    return as_bytes.filter(lambda raw: min_size <= len(raw) <= max_size).map(
        lambda raw: raw.decode("utf-8", "surrogateescape")
    )


texts = _text(0, 64)
names = _text(1, 64)
payloads = st.binary(max_size=64)
addresses = st.one_of(st.binary(min_size=4, max_size=4), st.binary(min_size=16, max_size=16))
metas = st.one_of(st.binary(max_size=64), st.binary(min_size=META_MAX, max_size=META_MAX))
versions = st.one_of(st.just(bytes((1, 5, 2, 2, 5, 5))), st.binary(max_size=8))
tags = st.dictionaries(texts, texts, max_size=4)
ports = u16

packet_messages: st.SearchStrategy[Message] = st.one_of(
    st.builds(Ping, u32, texts, st.just(b"") | addresses, ports, texts),
    st.builds(IndirectPing, u32, addresses, ports, names, st.booleans(), addresses, ports, texts),
    st.builds(Ack, u32, payloads, u64),
    st.builds(Nack, u32),
    st.builds(Suspect, u32, names, texts),
    st.builds(Dead, u32, names, texts),
    st.builds(Alive, u32, names, addresses, ports, metas, versions),
    st.builds(UserMessage, payloads),
)

push_pulls = st.builds(
    PushPull,
    st.booleans(),
    st.lists(
        st.builds(PushPullNode, names, addresses, ports, metas, u32, st.integers(0, 3), versions),
        max_size=4,
    ),
    st.binary(max_size=200),
)

stream_messages: st.SearchStrategy[Message] = st.one_of(
    st.builds(Ping, u32, texts, addresses, ports, texts),
    st.builds(Ping, u32, texts, channel=payloads),
    st.builds(Ack, u32, payloads),
    st.builds(UserMessage, payloads),
    st.builds(ErrorReply, texts),
    push_pulls,
)

slots = st.tuples(u64, st.lists(st.tuples(texts, payloads), max_size=3))

states = st.builds(
    StateSync,
    u64,
    st.dictionaries(names, u64, max_size=4),
    st.lists(names, max_size=4),
    u64,
    st.lists(slots, max_size=4),
    u64,
)

runs = st.binary(min_size=8, max_size=8)
stamps = st.tuples(
    runs, st.integers(1, SEQ_MAX), st.integers(0, 2**42).map(lambda n: n / 1000), names
)
stamped_events = st.builds(stamped, u64, texts, payloads, st.booleans(), stamps)
pulled_events = st.builds(stamped, u64, texts, payloads, st.booleans(), stamps, large=st.booleans())
stamped_states = st.builds(
    lambda ltime, event, stamp, sender, digest: StateSync(
        1, {}, [], 2, [(ltime, [("plain", b""), event])], 3, {(ltime, 1): stamp}, sender, digest
    ),
    u64, st.tuples(texts, payloads), st.tuples(stamps, u32, st.booleans()), names, u64,
)  # fmt: skip
stamped_states |= st.builds(
    lambda state, **sums: replace(state, stamps={}, old_stamps=state.stamps, **sums),
    stamped_states, beyond=u64, old=u64, brief=st.booleans(),
)  # fmt: skip
stamped_states |= st.builds(
    lambda state, age: replace(state, ages=dict.fromkeys(state.stamps | state.old_stamps, age)),
    stamped_states, u64,
)  # fmt: skip
retaining_states = st.builds(
    replace, states, sender=names, pool=st.integers(1, U64_MAX), retained=u64
)
_conditions = st.lists(texts, max_size=2).map(tuple)
retained_events = st.builds(
    RetainedEvent,
    name=names,
    payload=payloads,
    id=st.uuids().map(str),
    ltime=st.integers(1, 2**63 - 1),
    selector=st.builds(EventSelector, _conditions, _conditions, _conditions, texts, texts, texts),
    is_rollout=st.booleans(),
    origin=texts,
    fired_at=st.integers(0, 2**42).map(lambda n: n / 1000),
    forgotten=st.integers(0, 2**63 - 1),
)
comparisons = st.builds(
    Comparison,
    u64,
    u64,
    st.none() | st.lists(u64, max_size=3).map(tuple),
    st.lists(retained_events, max_size=2).map(tuple),
)
run_states = st.integers(0, SEQ_MAX).flatmap(
    lambda known: st.builds(
        RunState,
        runs,
        names,
        st.just(known),
        st.integers(0, known),
        st.integers(0, known),
        u32,
        u64,
    )
)
subjects = st.tuples(runs, st.integers(0, SEQ_MAX), st.booleans())
receipts = st.builds(
    Receipt,
    st.sampled_from([s for s in ReceiptState if s not in {"unsupported", "down", "silent"}]),
    st.none() | st.integers(-(2**63), 2**63 - 1),
    st.text(),
)
pull_messages = st.one_of(
    st.builds(PullRequest, names, st.dictionaries(runs, u64, max_size=3), u64, u64),
    st.builds(
        PullAnswer, st.lists(run_states, max_size=3), st.lists(pulled_events, max_size=3), u64,
        st.booleans(), st.booleans(), st.booleans(),
    ),
    st.builds(Announce, names, u64, u32, u32),
    st.builds(ReceiptQuestion, names, subjects),
    st.builds(ReceiptAnswer, names, subjects, receipts),
)  # fmt: skip

ask_messages = st.one_of(
    st.builds(AskRequest, payloads, u64, names, texts, u32, payloads),
    st.builds(AskRequest, payloads, u64, names, texts, u32, payloads, u64, u32),
    st.builds(AskAnswer, payloads, u64, st.sampled_from(AskState), payloads),
)

serf_messages: st.SearchStrategy[SerfMessage] = st.one_of(
    st.builds(LeaveIntent, u64, texts, st.booleans()),
    st.builds(JoinIntent, u64, texts),
    states,
    stamped_states,
    retaining_states,
    stamped_events,
    pull_messages,
    ask_messages,
    st.builds(UserEvent, u64, texts, payloads, st.booleans()),
    st.builds(
        Query,
        u64,
        u32,
        addresses,
        ports,
        texts,
        st.lists(payloads, max_size=3),
        u32,
        u8,
        st.integers(-(2**63), 2**63 - 1),
        texts,
        payloads,
    ),
    st.builds(QueryResponse, u64, u32, texts, u32, payloads),
    st.builds(
        ConflictResponse,
        st.none()
        | st.builds(
            MemberInfo, texts, addresses, ports, tags, st.integers(0, 4), u8, u8, u8, u8, u8, u8
        ),
    ),
    st.builds(KeyRequest, payloads),
    st.builds(KeyResponse, st.booleans(), texts, st.lists(texts, max_size=3), texts),
    st.builds(Relay, addresses, ports, texts, payloads, texts),
)

aes_keys = st.sampled_from((16, 24, 32)).flatmap(lambda n: st.binary(min_size=n, max_size=n))


def damaged(whole: st.SearchStrategy[bytes]) -> st.SearchStrategy[bytes]:
    """Bytes that were valid before something was overwritten, inserted, cut out or cut off."""
    place = st.integers(0, 2**16)

    def overwrite(data: bytes, at: int, new: bytes) -> bytes:
        at %= len(data) + 1
        return data[:at] + new + data[at + len(new) :]

    def insert(data: bytes, at: int, new: bytes) -> bytes:
        at %= len(data) + 1
        return data[:at] + new + data[at:]

    def cut(data: bytes, at: int, new: bytes) -> bytes:
        at %= len(data) + 1
        return data[:at] + data[at + len(new) :]

    def end(data: bytes, at: int, _new: bytes) -> bytes:
        return data[: at % (len(data) + 1)]

    change = st.sampled_from((overwrite, insert, cut, end))
    return st.builds(
        lambda data, how, at, new: how(data, at, new),
        whole,
        change,
        place,
        st.binary(min_size=1, max_size=4),
    )
