"""CPU, traffic and memory of an idle agent."""

import time

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.local.usage import cpu_seconds, memory
lazy from simulations.bench.lab import Lab, Pool

MIB = 1 << 20


async def measure(lab: Lab, system: str) -> Samples:
    """Measure one idle window, per agent. Every packet sent is also received.

    A warm-up comes first, because memberlist's first push/pull happens 30 to 60 s after startup.
    """
    async with lab.pool(system) as pool:
        await pool.quiet(lab.seconds, "warming up")
        return await window(pool)


async def window(pool: Pool) -> Samples:
    """Observe a pool for one window."""
    lab = pool.lab
    pids = [agent.process.pid for agent in pool.agents]
    traffic, started = lab.read_traffic(pool.agents), time.monotonic()
    before = {pid: cpu_seconds(pid) for pid in pids}
    await pool.quiet(lab.seconds, "idle")
    spent = [cpu_seconds(pid) - before[pid] for pid in pids]
    after, seconds = lab.read_traffic(pool.agents), time.monotonic() - started
    held = [memory(pid) for pid in pids]
    samples: Samples = {
        "cpu": [60 * sum(spent) / len(pids) / seconds],
        "rss": [sum(m.rss for m in held) / len(held) / MIB],
        "pss": [sum(m.pss for m in held) / len(held) / MIB],
    }
    if traffic and after:
        window = after - traffic
        for key, count in (
            ("packets", window.udp_packets),
            ("bytes", window.udp_bytes),
            ("tcp", window.tcp_bytes),
        ):
            samples[key] = [count / len(pids) / seconds]
    return samples


FIGURE = Figure(
    "idle",
    "a joined pool in which nothing happens, per agent",
    (
        Quantity("cpu", "CPU", "s/min", Goal(0.5)),
        Quantity("packets", "UDP packets each way", "/s", Goal(1.0)),
        Quantity("bytes", "UDP bytes each way", "B/s", Goal(1.0)),
        Quantity("tcp", "TCP bytes (push/pull)", "B/s"),
        Quantity("rss", "resident memory", "MiB", Goal(0.8, against="consul")),
        Quantity("pss", "memory, shared pages divided", "MiB"),
    ),
    measure,
)
