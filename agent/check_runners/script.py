"""The script check: runs a program and maps its exit code to a status.

Background processes must not pile up. If one still holds the output half a second after the program
ends, the group is killed. One that has redirected its output stays, but while it lives, those of
later executions are killed. One that has left the process group stays, even at a timeout.
"""

lazy from collections import Counter
lazy from collections.abc import Sequence

from agent.check_runners.periodic import Result
from agent.durations import format_duration
from agent.model.entries import Status
from agent.process.captured import MAX_OUTPUT, Tail, both_ends
from agent.process.programs import Leftovers, run_program
from agent.process.startable import shell_could_not_execute

__all__ = ["run_script"]

_BY_EXIT_CODE = {0: Status.PASSING, 1: Status.WARNING}


async def run_script(
    args: Sequence[str], within: float, stats: Counter[str], leftovers: Leftovers | None = None
) -> Result:
    """Run a program once, without a shell. Kill its process group after `within` seconds.

    `leftovers` remembers the background processes of earlier runs.
    """
    tail, leftovers = Tail(), leftovers or Leftovers()
    try:
        code = await run_program(args, tail, within=within, grace=0, leftovers=leftovers)
    except TimeoutError:
        stats["timeouts"] += 1
        text = f"Timed out ({format_duration(within)}) running check"
        seen = tail.captured()
        return Result(Status.CRITICAL, f"{text}\n\n{seen}" if seen else text)
    except OSError as error:
        text = f"cannot run {args[0]}: {error.strerror or error}"
        return Result(Status.CRITICAL, text, has_started=False)
    excerpt = both_ends(tail.with_start()) if tail.total > MAX_OUTPUT else ""
    has_started = not code or not shell_could_not_execute(args, code, tail.text())
    return Result(_BY_EXIT_CODE.get(code, Status.CRITICAL), tail.captured(), excerpt, has_started)
