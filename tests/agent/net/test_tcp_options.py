"""When a probed connection counts as silent. `tests/agent/forward/cut_cases.py` cuts real ones."""

import struct
import sys
from unittest.mock import Mock

import pytest

from agent.net.tcp_options import is_silent


def probed(*, round_trip_ms, since_answer_ms):
    """Return a socket with one unanswered probe. The offsets are those of Linux's `tcp_info`."""
    info = bytearray(104)
    info[3] = 1
    struct.pack_into("=II", info, 52, 60_000, since_answer_ms)
    struct.pack_into("=I", info, 68, 1000 * round_trip_ms)
    return Mock(getsockopt=lambda _level, _option, size: bytes(info[:size]))


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports on probes")
@pytest.mark.parametrize("round_trip_ms", [0, 280, 350, 700])
def test_a_probe_is_overdue_only_after_the_connections_round_trip(round_trip_ms):
    answer_due_ms = 1000 + round_trip_ms

    assert not is_silent(probed(round_trip_ms=round_trip_ms, since_answer_ms=answer_due_ms + 200))
    assert is_silent(probed(round_trip_ms=round_trip_ms, since_answer_ms=answer_due_ms + 300))
