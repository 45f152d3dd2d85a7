"""Counts the calls that some work makes. Unlike its time, that does not depend on the machine."""

import cProfile


async def calls_of(work, *, times=3):
    """Return the fewest calls, of all threads, in some runs of a coroutine function.

    That leaves out the filling of caches, and any background work that falls into one run.
    """
    counts = []
    for _ in range(times):
        with cProfile.Profile() as profile:
            await work()
        counts.append(sum(function.callcount for function in profile.getstats()))
    return min(counts)
