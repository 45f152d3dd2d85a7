"""The program that runs under a lock."""

import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
lazy from collections.abc import Sequence

from agent.process import watchdog
from agent.process.watchdog import now, signal_group

__all__ = ["POLL_INTERVAL", "Child"]

POLL_INTERVAL = 0.05
_KILL_TIMEOUT = 5.0  # seconds from SIGTERM to SIGKILL, as in Consul


class Child:
    """A program in its own process group, which a watchdog kills at `deadline`.

    Raises:
        OSError: the program cannot be started.
    """

    def __init__(self, args: Sequence[str], deadline: float, *, pass_stdin: bool) -> None:
        self.deadline = deadline
        self._watchdog = subprocess.Popen(
            [sys.executable, "-IS", watchdog.__file__],
            stdin=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,
        )
        try:
            # A background group in our own session would be stopped when it reads the terminal.
            self.process = subprocess.Popen(
                args,
                stdin=None if pass_stdin else subprocess.DEVNULL,
                env=os.environ | {"CONSUL_LOCK_HELD": "true"},
                start_new_session=True,
                # Armed before exec, so the program never runs unwatched.
                preexec_fn=lambda: self._arm(os.getpid()),  # noqa: PLW1509 - it takes no locks
            )
        except OSError:
            self._watchdog.communicate()
            raise

    def extend(self, deadline: float) -> None:
        """Let the program run until `deadline`."""
        if deadline > self.deadline:
            self.deadline = deadline
            self._arm(self.process.pid)

    def _arm(self, group: int) -> None:
        if self._watchdog.stdin:
            with suppress(BrokenPipeError):
                self._watchdog.stdin.write(f"{group} {self.deadline}\n".encode())

    def terminate(self) -> None:
        """Send SIGTERM to the group, wait for all its processes, and kill those that remain."""
        group, kill_at = self.process.pid, min(now() + _KILL_TIMEOUT, self.deadline)
        signal_group(group, signal.SIGTERM)
        while now() < kill_at and (self.process.poll() is None or signal_group(group, 0)):
            time.sleep(POLL_INTERVAL)
        signal_group(group, signal.SIGKILL)
        self.process.wait()

    def close(self) -> None:
        """Terminate the program if it still runs, and stop the watchdog."""
        if self.process.poll() is None:
            self.terminate()
        self._watchdog.kill()
        self._watchdog.communicate()
