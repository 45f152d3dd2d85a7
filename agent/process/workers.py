"""Named threads, each of which does one kind of work in order. They start at first use."""

from concurrent.futures import ThreadPoolExecutor

__all__ = ["end_workers", "worker"]

_workers: dict[str, ThreadPoolExecutor] = {}


def worker(name: str) -> ThreadPoolExecutor:
    """Return the executor with this name, which has one thread."""
    if name not in _workers:
        _workers[name] = ThreadPoolExecutor(1, name)
    return _workers[name]


def end_workers() -> None:
    """Let the threads end after their current work. An idle one would delay the exit."""
    while _workers:
        _workers.popitem()[1].shutdown(wait=False, cancel_futures=True)
