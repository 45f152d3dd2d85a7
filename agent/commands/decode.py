"""``gossip decode``: decode a captured gossip packet or stream."""

import math
import sys
from typing import Any

from agent.commands.support.base import FORMAT, Command, CommandError
from agent.commands.support.keys import POOL_FLAGS, read_keys
from agent.flags import Flag, UsageError
from gossip.errors import WireError
from gossip.wire.describe import describe_packet, describe_stream
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND"]

_MAX_INPUT = 64 * 1024 * 1024  # bytes; more than any stream that a member accepts
_HEX = frozenset(b"0123456789abcdefABCDEF")
_SEPARATORS = b" \t\r\n:"


def run(context: Context) -> int:
    """Decode one packet or stream and print it."""
    if len(context.args) > 1:
        raise UsageError(["too many arguments: one packet or stream at a time"])
    text = context.args[0] if context.args else "-"
    data = _read_stdin() if text == "-" else _from_hex(text.encode("utf-8", "replace"))
    if not data:
        raise CommandError("there is nothing to decode")
    keys = read_keys(context)
    describe = describe_stream if context.flags.on("stream") else describe_packet
    try:
        described = describe(data, keys=keys, label=context.flags.text("label"))
    except WireError as error:
        message = f"layer {error.layer}, offset {error.offset}: {error}"
        raise CommandError(message, Layer=error.layer, Offset=error.offset) from None
    context.print_json(_finite(described))
    return 0


def _read_stdin() -> bytes:
    if not sys.stdin:
        raise CommandError("cannot read stdin: it is closed")
    data = sys.stdin.buffer.read(_MAX_INPUT + 1)
    if len(data) > _MAX_INPUT:
        raise CommandError(f"the input exceeds {_MAX_INPUT} bytes")
    digits = _digits(data)
    # Raw input cannot be mistaken for hex: no message type is an ASCII hex digit.
    return data if digits is None else _from_hex(data)


def _from_hex(text: bytes) -> bytes:
    digits = _digits(text)
    if digits is None or len(digits) % 2:
        reason = "an odd number of digits" if digits is not None else "other characters"
        raise CommandError(f"the input is not hex: it has {reason}")
    return bytes.fromhex(digits.decode("ascii"))


def _digits(text: bytes) -> bytes | None:
    """Return the hex digits without separators, or None if the text is not hex."""
    digits = text.strip().removeprefix(b"0x").translate(None, _SEPARATORS)
    return digits if _HEX.issuperset(digits) else None


def _finite(value: Any) -> Any:
    """Replace NaN and infinity, which JSON lacks but a forged message may contain."""
    if isinstance(value, dict):
        return {key: _finite(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_finite(item) for item in value]
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    return value


COMMAND = Command(
    "decode",
    "[options] [hex | -]",
    "Decodes one captured UDP packet, or with -stream the bytes of one direction of a TCP "
    "exchange, and prints layers and messages as JSON. The input is hex, or - for stdin, which "
    "may be hex or raw bytes.\n\n"
    "Bytes that do not decode are reported on stderr with their layer and the offset in it; "
    "the exit code is then 1.",
    flags=(
        *POOL_FLAGS,
        Flag("stream", "The input is a TCP stream."),
        FORMAT,
    ),
    examples=(
        ("gossip decode 0b81a55365714e6f0c", "Decode a nack."),
        ("gossip decode -key-file=key -stream - < stream.bin", "Decode an encrypted stream."),
    ),
    run=run,
)
