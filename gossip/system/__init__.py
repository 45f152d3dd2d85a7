"""Operating system services for the library: tasks, threads, files, sockets and name lookups.

It may import the core and `recording/`, but does not know the protocol's state, the driver or
`gossip.Cluster`. `loop_calls.py` lets the threads of a `SyncCluster` run work on its loop.

To ask whether a file exists, use `gossip/system/paths.py`, which does not hide errors as `pathlib` does.
`gossip/system/unreadable.py` has the rule for a stored file that cannot be read.

`Writer` in `gossip/system/writer.py` writes the progress files, each `RecordFile`, the history and
the waiting notifications. Use it for a new file that follows state in memory. It has one write in
flight, and then asks the owner for the next, so writes keep their order and none queues up behind a
slow disk. It asks again after a failure, and once more at a stop. The event log, the snapshot and
`agent/local/files.py` schedule their own writes, because their callers wait for one particular
change.
"""

try:
    import fcntl  # noqa: F401 - the first module here that Windows lacks
except ModuleNotFoundError as error:
    raise ImportError("gossip needs fcntl. Linux is supported; on Windows, use WSL 2") from error
