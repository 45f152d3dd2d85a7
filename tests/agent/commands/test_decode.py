"""``gossip decode``."""

import base64
import io
import json
from typing import Any
lazy from pathlib import Path

import pytest

from gossip.wire.ask import AskAnswer, AskRequest, AskState
from gossip.wire.frames import encode_frame
from gossip.wire.messages import PushPull
from gossip.wire.retained import RETAINED_QUERY, Comparison, EventSelector, RetainedEvent
from gossip.wire.serf import StateSync
from tests import ROOT
from tests.support.wire import stream_codec

VECTORS = json.loads((ROOT / "tests" / "data" / "vectors.json").read_text())
WIRE = [v for v in VECTORS if v["transport"] in {"udp", "tcp"}]
NACK = "0b81a55365714e6f0c"


@pytest.fixture
def stdin(monkeypatch: pytest.MonkeyPatch) -> Any:
    def feed(data: bytes) -> None:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))

    return feed


@pytest.mark.parametrize("vector", WIRE, ids=lambda v: v["name"])
def test_packets_recorded_from_go_nodes_are_decoded(gossip: Any, vector: dict[str, Any]) -> None:
    argv = ["decode", vector["hex"]]
    argv += ["-stream"] if vector["transport"] == "tcp" else []
    argv += [f"-key={vector['key']}"] if "key" in vector else []
    argv += [f"-label={vector['label']}"] if "label" in vector else []
    code, out, err = gossip(*argv)
    assert (code, err) == (0, "")
    assert json.loads(out) == vector["decoded"]


@pytest.mark.parametrize(
    "text",
    [NACK, NACK.upper(), f"0x{NACK}", "0b:81:a5:53:65:71:4e:6f:0c", f" {NACK[:4]} {NACK[4:]}\n"],
)
def test_hex_may_be_spaced_and_prefixed(gossip: Any, text: str) -> None:
    assert json.loads(gossip("decode", text).out)["messages"][0]["body"] == {"SeqNo": 12}


@pytest.mark.parametrize("argv", [[], ["-"]])
@pytest.mark.parametrize("data", [NACK.encode(), NACK.encode() + b"\n", bytes.fromhex(NACK)])
def test_stdin_is_hex_or_raw_bytes(gossip: Any, stdin: Any, argv: list[str], data: bytes) -> None:
    stdin(data)
    assert json.loads(gossip("decode", *argv).out)["messages"][0]["name"] == "nackResp"


def test_keys_are_hex_or_base64_and_several_are_tried(gossip: Any) -> None:
    vector = next(v for v in WIRE if "key" in v and v["transport"] == "udp")
    good = base64.b64encode(bytes.fromhex(vector["key"])).decode()
    other = base64.b64encode(bytes(16)).decode()
    out = gossip("decode", f"-key={other}", "-key", good, vector["hex"]).out
    assert json.loads(out) == vector["decoded"]


def test_keys_come_from_files_which_no_process_list_shows(gossip: Any, tmp_path: Path) -> None:
    vector = next(v for v in WIRE if "key" in v and v["transport"] == "udp")
    argv = ["decode"]
    for name, key in (("other", bytes(16).hex()), ("good", vector["key"])):
        (tmp_path / name).write_text(f"{key}\n")
        argv.append(f"-key-file={tmp_path / name}")
    assert json.loads(gossip(*argv, vector["hex"]).out) == vector["decoded"]
    (tmp_path / "good").write_text("c2VjcmV0\n")
    code, _, err = gossip(*argv, vector["hex"])
    assert code == 1
    assert err.startswith("flag -key-file: the key is not base64")
    assert "c2VjcmV0" not in err


def test_bad_bytes_are_located_by_layer_and_offset(gossip: Any) -> None:
    code, out, err = gossip("decode", NACK[:-2])
    assert (code, out) == (1, "")
    assert err.startswith("layer nackResp, offset ")
    error = json.loads(gossip("decode", NACK[:-2], "-format=json").err)
    assert error["Layer"] == "nackResp"
    assert isinstance(error["Offset"], int)


def test_the_wrong_key_is_named_as_the_encryption_layer(gossip: Any) -> None:
    vector = next(v for v in WIRE if "key" in v and v["transport"] == "udp")
    key = base64.b64encode(bytes(16)).decode()
    code, _, err = gossip("decode", "-key", key, vector["hex"])
    assert code == 1
    assert err.startswith("layer encrypt")


@pytest.mark.parametrize(
    ("argv", "error"),
    [
        (["zz"], "the input is not hex: it has other characters"),
        (["abc"], "the input is not hex: it has an odd number of digits"),
        ([""], "there is nothing to decode"),
        ([NACK, NACK], "too many arguments"),
        (["-key=zzz", NACK], "flag -key: the key is not base64 or hex of 16, 24 or 32 bytes"),
    ],
)
def test_undecodable_input_is_explained(gossip: Any, argv: list[str], error: str) -> None:
    code, out, err = gossip("decode", *argv)
    assert (code, out) == (1, "")
    assert err.startswith(error)


def test_a_bad_key_is_not_shown(gossip: Any) -> None:
    assert "c2VjcmV0" not in gossip("decode", "-key=c2VjcmV0", NACK).err


def test_non_finite_numbers_are_printed_as_text(gossip: Any) -> None:
    nan = "cb7ff8000000000000"
    out = gossip("decode", f"0b82a55365714e6f0ca178{nan}").out
    assert json.loads(out, parse_constant=pytest.fail)["messages"][0]["body"]["x"] == "nan"


def test_no_input_crashes_the_command(gossip: Any) -> None:
    for first in range(256):
        for tail in ("", "00", "ff" * 9, "81a55365714e6f0c", "dfffffffff"):
            for stream in ([], ["-stream"]):
                assert gossip("decode", f"{first:02x}{tail}", *stream).code in {0, 1}


def test_both_sides_of_a_comparison_show_their_retained_events(gossip: Any) -> None:
    ident = "6a2bc537-0000-4000-8000-000000000001"
    event = RetainedEvent("deploy", b"v2", ident, 3, EventSelector(where=("app=web",)))
    payload = Comparison(7, 8, (1, 2), (event,)).encode()
    shown = {
        "Name": "deploy", "ID": ident, "LTime": 3, "Payload": "7632",
        "Selector": {"where": ["app=web"]}, "Forgotten": False,
    }  # fmt: skip
    for call in (
        AskRequest(b"session", 1, "ann", RETAINED_QUERY, 5000, payload),
        AskAnswer(b"session", 1, AskState.ANSWERED, payload),
    ):
        frame = encode_frame(stream_codec(), call.encode())
        (message,) = json.loads(gossip("decode", "-stream", frame.hex()).out)["messages"]
        assert message["payload_decoded"] == {
            "Pool": 7,
            "Digest": 8,
            "Known": 2,
            "Retained": [shown],
        }


def test_a_push_pull_shows_the_pool_and_the_digest_of_retained_events(gossip: Any) -> None:
    state = StateSync(1, {}, [], 1, [], 1, sender="ann", pool=7, retained=8)
    stream = PushPull(join=False, nodes=[], user_state=state.encode()).encode()
    out = gossip("decode", "-stream", stream.hex()).out
    assert '"Pool": 7' in out
    assert '"Retained": 8' in out
