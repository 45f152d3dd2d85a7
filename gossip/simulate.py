"""Run a plan once and get its report, or over several values and seeds and get a row for each run.

::

    def test_the_deployment_survives_a_partition():
        run("plan.toml", set={"steps.cut.seconds": 45})

    rows = sweep("plan.toml", vary={"nodes": [10, 50]}, seeds=20)
    pandas.DataFrame(rows).groupby("nodes")["kill_all_s"].median()

The work is done by ``gossip simulate``, in a child process. So both functions work in a notebook,
in any thread, in a script without a guard for ``__main__``, and beside a project's own package
``simulations``. docs/reference/sweeps.md has the keys and the columns.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping
from itertools import islice
from pathlib import Path
from typing import IO, Any

from gossip.errors import ConfigError, GossipError
from gossip.system.simulator import MAX_RUNS, simulator_command, toml_text

__all__ = ["PlanFailedError", "SweepError", "run", "sweep"]

_REFUSED = 2
"""The command's exit status for a mistake that it finds before the first run."""
_ERROR = re.compile(r"\A(?:[\w -]+ (?:run|cluster|sweep): )?error: ")
"""How the command's last message begins after a failure. argparse puts the command before it."""
_ENGINES = {"virtual": "run", "processes": "cluster"}
"""The subcommand for each value of ``on``."""


class PlanFailedError(GossipError):
    """A plan ran, and failed a check. The message is that of the first failed check.

    Attributes:
        report: what `run` returns with ``check=False``.
    """

    def __init__(self, message: str, report: Mapping[str, Any] | None = None) -> None:
        super().__init__(message)
        self.report = dict(report or {})


class SweepError(GossipError):
    """A sweep ended without the figures of every run.

    Attributes:
        rows: the rows of the runs that ended, if the sweep could report them. Those without figures
            have the ``status`` ``unmeasured``.
    """

    def __init__(self, message: str, rows: Iterable[dict[str, Any]] = ()) -> None:
        super().__init__(message)
        self.rows = list(rows)


def run(
    plan: str | os.PathLike[str],
    *,
    set: Mapping[str, Any] | None = None,  # noqa: A002 - the name of the option
    seed: int = 1,
    on: str = "virtual",
    out: str | os.PathLike[str] | None = None,
    check: bool = True,
) -> dict[str, Any]:
    """Run a plan once, and return the content of its ``report.json``.

    Progress and warnings go to ``sys.stderr``.

    Args:
        plan: a plan's file, or the name of an included plan.
        set: values that replace the plan's, by the keys of a sweep, such as ``{"nodes": 10}``.
        seed: decides all random choices.
        on: ``"virtual"`` or ``"processes"``.
        out: a folder for the report and the logs. Without it, they are kept only with a
            `PlanFailedError`, whose note names their temporary folder.
        check: whether a failed plan raises. If not, read the report's ``passed`` and ``failures``.

    Raises:
        PlanFailedError: the plan failed a check.
        ConfigError: the plan, a value or the folder is refused. Nothing was run.
        TypeError: a value is not a number, a string, a bool, a list or a dict.
        GossipError: the run ended without a verdict, for example because a program never got ready.
    """
    __tracebackhide__ = True  # pytest then shows the user's test, and not this function
    if on not in _ENGINES:
        raise ConfigError(f"on is {on!r}, not 'virtual' or 'processes'")
    arguments = [_ENGINES[on], "--mark-refusals", f"--plan={os.fspath(plan)}", f"--seed={seed}"]
    arguments += [f"--set={key}={toml_text(value)}" for key, value in (set or {}).items()]
    if out is None:
        arguments.append("--report-if-failed")
    folder = tempfile.mkdtemp(prefix="gossip-run-") if out is None else os.fspath(out)
    is_kept = out is not None
    try:
        status, said, report = _simulate([*arguments, f"--out={folder}"])
        if not report or status not in {0, 1}:
            raise GossipError(said)
        if check and not report["passed"]:
            is_kept = True
            error = PlanFailedError(report["failures"][0], report)
            error.add_note(f"Report: {Path(folder, 'report.html')}")
            raise error
        return report
    finally:
        if not is_kept:
            shutil.rmtree(folder)


def sweep(
    plan: str | os.PathLike[str],
    *,
    vary: Mapping[str, Iterable[Any]] | None = None,
    seeds: int = 10,
    seed: int = 1,
    on: str | Iterable[str] = "virtual",
    jobs: int | None = None,
    scheduler: str | None = None,
    out: str | os.PathLike[str] | None = None,
) -> list[dict[str, Any]]:
    """Run every combination of values with every seed, and return the rows of ``runs.csv``.

    A time that was never reached is ``math.inf``, and a figure that does not apply is None.
    Progress and warnings go to ``sys.stderr``.

    Args:
        plan: a plan's file, or the name of an included plan.
        vary: the values of each key, such as ``{"nodes": [10, 50], "steps.lossy.rate": [0, 0.1]}``.
        seeds: the number of runs of each combination.
        seed: the first seed.
        on: ``"virtual"``, ``"processes"``, or a list of both.
        jobs: runs at a time. By default one for each core in virtual time, and one on processes.
        scheduler: the address of a Dask scheduler, whose workers then do the runs.
        out: a folder for the tables, the report and the plots. A second call with it resumes.

    Raises:
        ConfigError: the plan, a combination or the folder is refused. Nothing was run.
        TypeError: the values of a key are not a list of numbers, strings, bools, lists or dicts.
        SweepError: a run could not be measured, or the sweep could not go on.
        KeyboardInterrupt: all runs have stopped. Its note names the folder of the finished ones.
    """
    options = {
        "plan": os.fspath(plan),
        "seeds": seeds,
        "seed": seed,
        "on": on if isinstance(on, str) else ",".join(on),
        "jobs": jobs,
        "scheduler": scheduler,
    }
    arguments = [f"--{name}={value}" for name, value in options.items() if value is not None]
    varied = [_vary_option(key, values) for key, values in (vary or {}).items()]
    if out is not None:
        return _rows_of(arguments, varied, os.fspath(out))
    folder = tempfile.mkdtemp(prefix="gossip-sweep-")
    try:
        rows = _rows_of([*arguments, "--no-plots"], varied, folder)
    except ConfigError:
        shutil.rmtree(folder)
        raise
    shutil.rmtree(folder)  # after any other error, it has runs that the user may want
    return rows


def _vary_option(key: str, values: object) -> str:
    if isinstance(values, str | bytes | Mapping) or not isinstance(values, Iterable):
        raise TypeError(f"vary[{key!r}] is {values!r}, not a list of values")
    texts = [toml_text(value) for value in islice(values, MAX_RUNS + 1)]
    if len(texts) > MAX_RUNS:
        raise ConfigError(
            f"vary[{key!r}] has too many values, as the limit is {MAX_RUNS:,} runs: "
            "use fewer, or split them into several sweeps"
        )
    return f"{key}={','.join(texts)}"


def _rows_of(arguments: list[str], varied: list[str], folder: str) -> list[dict[str, Any]]:
    resume = f"Finished runs are kept. To resume, repeat the call with out={folder!r}."
    try:
        # The values may be too long for a command line.
        status, said, document = _simulate(
            ["sweep", f"--out={folder}", "--read-vary", *arguments], json.dumps(varied)
        )
    except KeyboardInterrupt as interrupt:
        interrupt.add_note(resume)
        raise
    rows = _parse_rows(document) if document else []
    if status or not rows:
        error = SweepError(said, rows)
        error.add_note(resume)
        raise error
    return rows


def _simulate(arguments: list[str], given: str = "") -> tuple[int, str, dict[str, Any]]:
    """Run a subcommand with `given` as its input. Raise ConfigError if it refuses to begin.

    Return its status, a message for the case that it failed, and its JSON document. The document is
    empty if the command ended before its result.
    """
    command = [*simulator_command("simulations"), *arguments, "--json"]
    with tempfile.TemporaryFile() as source, tempfile.TemporaryFile() as output:
        source.write(given.encode())
        source.seek(0)
        status, said = _relay(command, source, output)
        output.seek(0)
        try:
            document = json.load(output)
        except ValueError:
            document = {}
    message = said or f"the simulator ended with status {status}"
    if status == _REFUSED:
        raise ConfigError(message)
    return status, message, document


def _relay(command: list[str], source: IO[bytes], output: IO[bytes]) -> tuple[int, str]:
    """Run the command to its end. Return its status, and its error message if it has one."""
    error: list[str] = []
    line = ""
    with subprocess.Popen(
        command,
        stdin=source,
        stdout=output,
        stderr=subprocess.PIPE,
        text=True,
        errors="replace",
    ) as child:
        assert child.stderr is not None  # noqa: S101 - it is a pipe
        try:
            for line in child.stderr:
                # The child cannot write there itself: a notebook replaces sys.stderr.
                sys.stderr.write(line)
                if error or _ERROR.match(line):
                    error.append(line)
            child.wait()
        except BaseException:
            child.terminate()  # it stops its runs, and writes the finished ones
            child.communicate()
            raise
    if child.returncode == _REFUSED and not error:  # such as a folder that cannot be written
        error.append(line)
    return child.returncode, _ERROR.sub("", "".join(error)).strip()


def _parse_rows(document: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the rows of the command's JSON, in which infinity is a string."""
    rows = [{name: run[name] for name in document["columns"]} for run in document["runs"]]
    for row in rows:
        row |= {name: float(row[name]) for name in document["figures"] if row[name] == "inf"}
    return rows
