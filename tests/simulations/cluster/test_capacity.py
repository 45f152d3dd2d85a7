"""A start that fails says so if the machine is too small, and only then."""

import asyncio
import subprocess
from types import SimpleNamespace

import pytest

from simulations.cluster import capacity
from simulations.cluster.capacity import explaining_shortage
from tests import ROOT
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

pytestmark = pytest.mark.slow

LATE = TimeoutError("not within 60 s: node-001 answers")
KILLED = RuntimeError("node-001 ended with status -9 instead of starting")
PLENTY = {
    "vmstat": "pgfault 7\noom_kill 3\n",
    "meminfo": "MemFree:  10 kB\nMemAvailable:   8000000 kB\n",
    "1/schedstat": "5 0 1\n",
}


@pytest.fixture
def fail_with(tmp_path, monkeypatch):
    """Return a function that fails a start of two nodes, while some files of /proc change."""
    monkeypatch.setattr(capacity, "PROC", tmp_path)
    (tmp_path / "1").mkdir()

    def write(files):
        for name, text in files.items():
            (tmp_path / name).write_text(text)

    def host(pid, status):
        agent = SimpleNamespace(process=SimpleNamespace(pid=pid, exit_status=status))
        return SimpleNamespace(agent=agent, running=True, has_started=pid == 1)

    async def fail(error, files):
        write(PLENTY)
        hosts = {"node-000": host(1, None), "node-001": host(2, -9 if error is KILLED else None)}
        with pytest.raises(type(error)) as raised:  # noqa: PT012 - the block is the subject
            async with explaining_shortage(hosts, 5):
                if "1/schedstat" in files:  # it must change during the sample
                    asyncio.get_running_loop().call_later(1, write, files)
                else:
                    write(files)
                raise error
        return raised.value

    return fail


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("error", "files", "cause"),
    [
        (RuntimeError("its log:\n  RuntimeError: can't start new thread"), {}, "no more processes"),
        (OSError("[Errno 11] Resource temporarily unavailable"), {}, "no more processes"),
        (OSError("[Errno 12] Cannot allocate memory"), {}, "too little memory"),
        (KILLED, {"vmstat": "oom_kill 4\n"}, "too little memory, so Linux killed an agent"),
        (LATE, {"meminfo": "MemAvailable:   51200 kB\n"}, "too little memory, with 50 MiB left"),
        (LATE, {"1/schedstat": "9 1800000000 2\n"}, "wait for a core 90% of the time"),
    ],
)
async def test_a_shortage_is_named_before_the_error(fail_with, error, files, cause):
    first, second, rest = str(await fail_with(error, files)).split("\n", 2)

    assert first.startswith("this machine cannot carry the plan: ")
    assert cause in first
    assert second.startswith("1 of 5 agents had started.")
    assert rest == str(error)


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("error", "files"),
    [
        (KILLED, {}),
        (LATE, {"vmstat": "oom_kill 4\n"}),
        (LATE, {"1/schedstat": "9 100000000 2\n"}),
        (LATE, {"vmstat": "", "meminfo": ""}),
        (RuntimeError("node-001 ended with status 1"), {"meminfo": "MemAvailable: 51200 kB\n"}),
    ],
)
async def test_without_evidence_the_machine_is_not_blamed(fail_with, error, files):
    assert await fail_with(error, files) is error


def test_a_plan_beyond_the_limit_of_open_files_says_so(tmp_path):
    (tmp_path / "plan.toml").write_text("nodes = 100")
    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", tmp_path / "plan.toml", "--out", tmp_path]
    limited = ["sh", "-c", 'ulimit -n 64 && exec "$@"', "sh", *command]

    done = subprocess.run(limited, cwd=ROOT, capture_output=True, text=True, check=False)

    assert done.returncode == 1
    assert "no more open files (`ulimit -n` is 64).\n0 of 100 agents had started." in done.stderr
