"""A process that kills the child's process group if ``gossip lock`` is killed or paused.

It reads lines of ``<process group> <deadline>`` from stdin, and kills the group when the latest
deadline passes or stdin closes. PR_SET_PDEATHSIG would miss both a paused parent and the child's
own children. This file runs as a script and imports only the standard library.
"""

import os
import select
import signal
import time

__all__ = ["now", "signal_group"]

_CLOCK = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


def now() -> float:
    """Return seconds on a clock that all processes share and that runs during a system suspend."""
    return time.clock_gettime(_CLOCK)


def signal_group(group: int, number: int) -> bool:
    """Signal a process group. Return False if no process received the signal."""
    try:
        os.killpg(group, number)
    except ProcessLookupError, PermissionError:
        return False
    return True


def _main() -> None:
    group, deadline = 0, float("inf")
    with open(0, "rb", buffering=0) as pipe:
        while (left := deadline - now()) > 0:
            if select.select([pipe], [], [], min(left, 1.0))[0]:  # its timer stops in a suspend
                if not (words := pipe.readline().split()):
                    break
                group, deadline = int(words[0]), float(words[1])
    if group:
        signal_group(group, signal.SIGKILL)


if __name__ == "__main__":
    for _number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(_number, signal.SIG_IGN)  # a service manager signals every process
    _main()
