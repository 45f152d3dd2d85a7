"""CPU time and memory of processes as the kernel keeps them."""

import os
import subprocess
import sys
import threading
import time
lazy from pathlib import Path

import pytest

from simulations.local.usage import cpu_seconds, memory, python_compiled


def test_cpu_time_of_a_process_is_the_kernels_own_clock() -> None:
    before = time.process_time()
    measured = cpu_seconds(os.getpid())

    assert before <= measured <= time.process_time()


def test_cpu_time_keeps_the_share_of_a_thread_that_has_ended() -> None:
    def work() -> None:
        while time.thread_time() < 0.02:
            pass

    before, thread = cpu_seconds(os.getpid()), threading.Thread(target=work)
    thread.start()
    thread.join()

    assert cpu_seconds(os.getpid()) - before >= 0.02


def test_proportional_memory_is_no_more_than_resident() -> None:
    held = memory(os.getpid())

    assert 1 << 20 < held.pss <= held.rss < 1 << 34


@pytest.mark.slow
def test_processes_measured_compile_their_modules_once_and_not_into_the_sources(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    (tmp_path / "measured.py").write_text("")
    code = "import os, measured; print(os.path.exists(measured.__spec__.cached))"

    with python_compiled():
        kept = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True)

    assert kept.stdout == b"True\n"
    assert [path.name for path in tmp_path.iterdir()] == ["measured.py"]
    assert os.environ["PYTHONDONTWRITEBYTECODE"] == "1"
    assert "PYTHONPYCACHEPREFIX" not in os.environ
