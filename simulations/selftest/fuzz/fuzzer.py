"""A deterministic mutation fuzzer for network and disk input.

The fuzzer mutates valid inputs and feeds them to a target. It reports any exception other than
`GossipError`, any input slower than `SLOWEST`, and memory growth above `MAX_GROWTH`. Run each
target in a new process, because an earlier memory peak would hide growth.
"""

import gc
import resource
import sys
from dataclasses import asdict, dataclass, field
from math import inf
from pathlib import Path
from random import Random
from time import perf_counter, process_time
from typing import Any
lazy from collections.abc import Callable, Sequence

from gossip.errors import GossipError
from gossip.system.paths import exists

__all__ = ["Report", "Target", "damaged", "fuzz"]

SLOWEST = 0.05
"""CPU seconds that one input may cost."""
MAX_GROWTH = 64 * 2**20
"""Bytes by which the process may grow in the course of one target."""
MAX_FINDINGS = 5
"""Findings after which a target is given up."""
TRIES = 3
"""An input must be slow this many times in a row, to rule out a busy machine."""
INVENTED = 0.05
"""The fraction of inputs that are purely random."""
MAX_SIZE = 4096
"""Inputs are truncated to this many bytes."""
INTERESTING_BYTES = bytes(
    (0, 1, 2, 0x0F, 0x7F, 0x80, 0x8F, 0x90, 0x9F, 0xA0, 0xBF, *range(0xC0, 0xE0), 0xF4, 0xFE, 0xFF)
)
"""Interesting bytes: msgpack type markers, layer headers and boundary values."""


@dataclass(frozen=True)
class Target:
    """An entry point and its corpus of valid inputs.

    `feed` signals a rejected input by returning True or raising `GossipError`.
    """

    name: str
    corpus: Sequence[bytes]
    feed: Callable[[bytes], bool]


@dataclass
class Report:
    """The result of fuzzing one target."""

    target: str
    inputs: int = 0
    refused: int = 0
    seconds: float = 0.0
    slowest: float = 0.0
    """CPU seconds of the slowest input, on its fastest try."""
    growth: int = 0
    """Bytes by which the process grew."""
    findings: list[str] = field(default_factory=list)

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serialisable dict."""
        return asdict(self)


def fuzz(target: Target, inputs: int, seed: int = 1) -> Report:
    """Feed `inputs` inputs to a target, stopping early at `MAX_FINDINGS`."""
    report, rng = Report(target.name), Random(f"fuzz {seed} {target.name}")
    gc.collect()
    started, before = perf_counter(), _memory()
    while report.inputs < inputs and len(report.findings) < MAX_FINDINGS:
        _feed(target, damaged(target.corpus, rng), report)
    report.seconds = perf_counter() - started
    report.growth = _memory() - before
    if report.growth > MAX_GROWTH:
        report.findings.append(f"grew by {report.growth:,} bytes")
    return report


def damaged(corpus: Sequence[bytes], rng: Random) -> bytes:
    """Return a mutated corpus entry or, occasionally, random bytes."""
    if rng.random() < INVENTED:
        return rng.randbytes(rng.randrange(80))
    data = bytearray(rng.choice(corpus))
    for _ in range(min(1 + int(rng.expovariate(0.7)), 8)):
        rng.choice(_DAMAGES)(data, rng, corpus)
    return bytes(data[:MAX_SIZE])


def _feed(target: Target, data: bytes, report: Report) -> None:
    report.inputs += 1
    took = inf
    for _ in range(TRIES):
        started = process_time()
        try:
            refused = target.feed(data)
        except GossipError:
            refused = True
        except Exception as error:  # noqa: BLE001 - any other exception is a finding
            report.findings.append(f"{type(error).__name__}: {error} at {data.hex()}")
            return
        took = min(took, process_time() - started)
        if took < SLOWEST:
            break
    else:
        report.findings.append(f"{took:.3g} s of CPU, more than {SLOWEST}, at {data.hex()}")
    report.refused += refused
    report.slowest = max(report.slowest, took)


def _memory() -> int:
    """Return this process's peak resident memory in bytes."""
    status = Path("/proc/self/status")
    if exists(status):  # getrusage inherits the parent's peak
        fields = dict(line.split(":", 1) for line in status.read_text().splitlines())
        return int(fields["VmHWM"].split()[0]) * 1024
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit


# In-place mutations


def _flip(data: bytearray, rng: Random, _corpus: Sequence[bytes]) -> None:
    if data:
        data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)


def _overwrite(data: bytearray, rng: Random, _corpus: Sequence[bytes]) -> None:
    at = rng.randrange(len(data) + 1)
    piece = bytes(rng.choice(INTERESTING_BYTES) for _ in range(1 + rng.randrange(4)))
    data[at : at + len(piece)] = piece


def _insert(data: bytearray, rng: Random, _corpus: Sequence[bytes]) -> None:
    at = rng.randrange(len(data) + 1)
    data[at:at] = rng.randbytes(1 + rng.randrange(6))


def _remove(data: bytearray, rng: Random, _corpus: Sequence[bytes]) -> None:
    at = rng.randrange(len(data) + 1)
    del data[at : at + 1 + rng.randrange(8)]


def _cut(data: bytearray, rng: Random, _corpus: Sequence[bytes]) -> None:
    del data[rng.randrange(len(data) + 1) :]


def _repeat(data: bytearray, rng: Random, _corpus: Sequence[bytes]) -> None:
    at = rng.randrange(len(data) + 1)
    data[at:at] = data[at : at + 1 + rng.randrange(40)] * (1 + rng.randrange(4))


def _splice(data: bytearray, rng: Random, corpus: Sequence[bytes]) -> None:
    other = rng.choice(corpus)
    start = rng.randrange(len(other) + 1)
    data[rng.randrange(len(data) + 1) :] = other[start:]


_DAMAGES = (_flip, _flip, _overwrite, _overwrite, _insert, _remove, _cut, _repeat, _splice)
