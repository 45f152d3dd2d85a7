"""CPU time and memory of processes as the kernel keeps them."""

import os
import threading
import time

from simulations.local.usage import cpu_seconds, memory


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
