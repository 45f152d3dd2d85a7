"""Time from process start to the first response.

HTTP agents are polled every 10 ms with ``GET /v1/agent/members``. Consul responds before it has a
leader, and equally fast as server or client. Starting one agent measures how long a user waits.
Starting a whole pool at once mostly measures CPU time.
"""

import time

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.local.usage import cpu_seconds
lazy from simulations.bench.lab import Lab

TRIALS_EACH = 3


async def measure(lab: Lab, system: str) -> Samples:
    """Start single agents one after the other, then all of a pool at once."""
    lab.say(f"{system}: warming the disk and bytecode caches")
    await _start(lab, system, 1)
    samples: Samples = {"start": [], "cpu": [], "together": []}
    for trial in range(TRIALS_EACH * lab.trials):
        lab.say(f"{system}: start {trial + 1} of {TRIALS_EACH * lab.trials}")
        seconds, cpu = await _start(lab, system, 1)
        samples["start"].append(seconds)
        samples["cpu"].append(cpu)
    for trial in range(lab.trials):
        lab.say(f"{system}: start of {lab.size} at once, {trial + 1} of {lab.trials}")
        seconds, _ = await _start(lab, system, lab.size)
        samples["together"].append(seconds)
    return samples


async def _start(lab: Lab, system: str, size: int) -> tuple[float, float]:
    """Return the seconds until all agents answer, and the CPU seconds of the first."""
    started = time.monotonic()
    async with lab.pool(system, size=size, joined=False) as pool:
        return time.monotonic() - started, cpu_seconds(pool.agents[0].process.pid)


FIGURE = Figure(
    "start",
    "from the start of a process until it answers RPC, HTTP or its first command",
    (
        Quantity("start", "one alone, first answer", "s", Goal(1.0, least=1.5, against="consul")),
        Quantity("cpu", "one alone, CPU", "s", Goal(0.2, against=None)),
        Quantity("together", "all at once, last first answer", "s", Goal(4.0, against="consul")),
    ),
    measure,
)
