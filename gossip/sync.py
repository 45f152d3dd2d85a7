"""SyncCluster: a member of a gossip pool for programs without an event loop.

For Flask, Django, Celery and plain threads::

    with SyncCluster(Config.lan("web-1")) as cluster:
        cluster.join(["10.0.0.1"])
        cluster.fire("deploy", b"v2")
        for event in cluster.subscribe():
            print(event)

A thread of its own runs the event loop and the `gossip.Cluster` on it. Every method may be called
from any other thread, and waits for the result.
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import contextlib
import os
import threading
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar, cast, overload

from gossip.aio import Cluster
from gossip.errors import GossipError

if TYPE_CHECKING:
    from collections.abc import (
        Awaitable,
        Callable,
        Coroutine,
        Iterable,
        Iterator,
        Mapping,
        Sequence,
    )
    from pathlib import Path
    from types import TracebackType

    from gossip.api.subscriptions import Subscription
    from gossip.config import Config
    from gossip.consul_events import FiredEvent
    from gossip.events import (
        Admit,
        Event,
        EventsMissed,
        Gap,
        Member,
        MemberStatus,
        OptInEvent,
        QueryReceived,
        QueryReply,
        UserEvent,
    )
    from gossip.serf.event_log.receipts import Receipts
    from gossip.swim.evidence import Change, Suspected
    from gossip.swim.evidence import Path as ProbePath
    from gossip.telemetry import Telemetry

__all__ = ["SyncCluster", "SyncSubscription"]

_T = TypeVar("_T")
_Item = TypeVar("_Item")
_Kind = TypeVar("_Kind", bound="Event | OptInEvent")


class SyncCluster:
    """One member of a gossip pool, used from threads.

    Use ``with``, or call `start` and `close`. The cluster also closes at program exit. Other
    members see a failure unless `leave` is called first.

    It does not survive a fork. Servers that fork their workers (gunicorn, uWSGI, Celery) start one
    in each worker, with a name and a port of its own.

    Args:
        config: the pool's settings.
        admit: as for `gossip.Cluster`; called on the thread of the cluster.
        snapshot: as for `gossip.Cluster`.
        event_log: as for `gossip.Cluster`.
        keyring_file: as for `gossip.Cluster`.
    """

    def __init__(
        self,
        config: Config,
        *,
        admit: Admit | None = None,
        snapshot: Path | str | None = None,
        event_log: Path | str | None = None,
        keyring_file: Path | str | None = None,
    ) -> None:
        self._cluster = Cluster(
            config, admit=admit, snapshot=snapshot, event_log=event_log, keyring_file=keyring_file
        )
        self._lock = threading.Lock()  # prevents submitting work after the stop request
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None
        self._stop = asyncio.Event()
        self._process: int | None = None  # PID that called start()
        self._closed = False

    def __repr__(self) -> str:
        return f"<Sync{repr(self._cluster).removeprefix('<')}"

    # Lifecycle

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def start(self) -> None:
        """Bind the sockets and form a pool of one. A cluster can be started only once.

        Raises:
            OSError: the address cannot be bound.
            ConfigError: an address, a tag, the snapshot or the keyring file is not usable.
            GossipError: it was started before.
        """
        self._check_process()
        with self._lock:
            if self._closed:
                raise GossipError("the cluster is closed; make another one to start again")
            if self._thread is not None:
                raise GossipError("the cluster has been started already")
            self._process = os.getpid()
            started: concurrent.futures.Future[None] = concurrent.futures.Future()
            self._thread = threading.Thread(
                target=lambda: asyncio.run(self._serve(started)),
                name=f"gossip {self._cluster.config.name}",
                daemon=True,
            )
            self._thread.start()
        try:
            started.result()
        except BaseException:  # Ctrl-C too
            self.close()
            raise
        atexit.register(self.close)

    async def _serve(self, started: concurrent.futures.Future[None]) -> None:
        """Run the cluster until `close`."""
        try:
            async with self._cluster:
                with self._lock:
                    if self._closed:
                        raise GossipError("the cluster was closed while it started")
                    self._loop = asyncio.get_running_loop()
                started.set_result(None)
                await self._stop.wait()
        except BaseException as error:
            if started.done():
                raise
            started.set_exception(error)

    def close(self) -> None:
        """Stop now and abort other threads' calls. Idempotent; does nothing in a forked child."""
        if self._process not in {None, os.getpid()}:
            return
        with self._lock:
            self._closed = True
            loop, self._loop = self._loop, None
            if loop is not None:
                loop.call_soon_threadsafe(self._stop.set)
        if self._thread is not None and self._thread is not threading.current_thread():
            self._thread.join()
        atexit.unregister(self.close)

    @property
    def closed(self) -> bool:
        """Whether the cluster was closed or lost a name conflict."""
        return self._closed or (self._loop is not None and self._cluster.closed.done())

    # Calls

    def call(self, work: Callable[[Cluster], Awaitable[_T]], *, timeout: float | None = None) -> _T:
        """Run any `gossip.Cluster` operation, such as ``lambda c: c.keys.list()``.

        Args:
            work: called and awaited on the cluster's thread. Its exceptions propagate.
            timeout: seconds to wait at most; then the work is cancelled.

        Raises:
            TimeoutError: the timeout expired.
            GossipError: the cluster is not running, or the caller is a forked process or the
                cluster's own thread.
        """

        async def bounded() -> _T:
            async with asyncio.timeout(timeout):
                return await work(self._cluster)

        future = self._submit(bounded())
        try:
            return future.result()
        except concurrent.futures.CancelledError:
            raise GossipError("the cluster is closed") from None
        except BaseException:
            future.cancel()  # Ctrl-C came while we waited
            raise

    def _submit(self, work: Coroutine[Any, Any, _T]) -> concurrent.futures.Future[_T]:
        try:
            self._check_process()
            if threading.current_thread() is self._thread:
                raise GossipError(
                    "a call from the cluster's own thread would wait for itself; "
                    "make it from another"
                )
            with self._lock:
                if self._loop is None:
                    state = "is closed" if self._closed else "has not been started"
                    raise GossipError(f"the cluster {state}")
                return asyncio.run_coroutine_threadsafe(work, self._loop)
        except BaseException:
            work.close()
            raise

    def _check_process(self) -> None:
        if self._process not in {None, os.getpid()}:
            raise GossipError(
                f"the cluster {self._cluster.config.name} belongs to process "
                f"{self._process}, of which"
                f" this one, {os.getpid()}, is a fork; make a cluster in each worker after the fork"
                " (gunicorn: post_fork, Celery: worker_process_init, uWSGI: postfork)"
            )

    def _get(self, read: Callable[[Cluster], _T]) -> _T:
        """Call `read` on the cluster's thread, or directly once the cluster is closed."""
        if self._closed:
            self.close()  # joins the thread
            return read(self._cluster)

        async def reading(cluster: Cluster) -> _T:
            return read(cluster)

        return self.call(reading)

    # Operations

    def join(self, addresses: Sequence[str], *, ignore_old_events: bool = True) -> int:
        """Join the pool of any of these nodes; see `gossip.Cluster.join`."""
        return self.call(lambda c: c.join(addresses, ignore_old_events=ignore_old_events))

    def retry_join(
        self,
        addresses: Sequence[str],
        *,
        ignore_old_events: bool = True,
        max_pause: float = 30.0,
        timeout: float | None = None,
    ) -> int:
        """Join, trying again until a node answers; see `gossip.Cluster.retry_join`.

        Raises:
            TimeoutError: none answered within `timeout` seconds.
        """
        return self.call(
            lambda c: c.retry_join(
                addresses, ignore_old_events=ignore_old_events, max_pause=max_pause
            ),
            timeout=timeout,
        )

    def leave(self) -> None:
        """Leave gracefully. Call `close` afterwards. Does nothing on a closed cluster."""
        try:
            self.call(lambda c: c.leave())
        except GossipError:
            if not self._closed:
                raise

    def force_leave(self, name: str, *, prune: bool = False) -> MemberStatus:
        """Declare that a failed member left; see `gossip.Cluster.force_leave`."""
        return self.call(lambda c: c.force_leave(name, prune=prune))

    def fire(
        self, name: str, payload: bytes = b"", *, coalesce: bool = True, large: bool = False
    ) -> int:
        """Fire a user event to every member, coalescing by default; see `gossip.Cluster.fire`."""
        return self.call(lambda c: c.fire(name, payload, coalesce=coalesce, large=large))

    def deliver(
        self,
        name: str,
        payload: bytes = b"",
        timeout: float = 10.0,
        *,
        coalesce: bool = False,
        large: bool = False,
        handled: bool = False,
    ) -> Receipts:
        """Fire an event and wait for its receipts; see `gossip.Cluster.deliver`."""
        return self.call(
            lambda c: c.deliver(
                name, payload, timeout, coalesce=coalesce, large=large, handled=handled
            )
        )

    def query(
        self,
        name: str,
        payload: bytes = b"",
        *,
        nodes: Sequence[str] = (),
        tags: Mapping[str, str | Sequence[str]] | None = None,
        request_ack: bool = False,
        relay_factor: int = 0,
        timeout: float | None = None,
    ) -> list[QueryReply]:
        """Ask the members and return all replies at the deadline; see `gossip.Cluster.query`."""

        async def ask(cluster: Cluster) -> list[QueryReply]:
            async with cluster.query(
                name,
                payload,
                nodes=nodes,
                tags=tags,
                request_ack=request_ack,
                relay_factor=relay_factor,
                timeout=timeout,
            ) as replies:
                return [reply async for reply in replies]

        return self.call(ask)

    def on_query(self, name: str, handler: Callable[[QueryReceived], bytes | None]) -> None:
        """Register a handler that returns the answer to a query, or None to send no answer.

        The handler runs in a worker thread and may use this cluster.
        """
        self._cluster.on_query(name, handler)

    def ask(self, name: str, query: str, payload: bytes = b"", *, timeout: float = 10.0) -> bytes:
        """Call one member's handler and return its answer; see `gossip.Cluster.ask`."""
        return self.call(lambda c: c.ask(name, query, payload, timeout=timeout))

    def set_tags(self, tags: Mapping[str, str]) -> None:
        """Change our tags; see `gossip.Cluster.set_tags`."""
        self.call(lambda c: c.set_tags(tags))

    def set_data(self, data: bytes) -> None:
        """Publish up to 64 KiB that belong to this member; see `gossip.Cluster.set_data`."""
        self.call(lambda c: c.set_data(data))

    def data_of(self, name: str, *, timeout: float = 10.0) -> bytes:
        """Return a member's data; see `gossip.Cluster.data_of`."""
        return self.call(lambda c: c.data_of(name, timeout=timeout))

    def record(self, *, payloads: bool = False, anonymous: bool = False) -> bytes:
        """Return the flight recorder's file; see `gossip.Cluster.record`."""
        return self.call(lambda c: c.record(payloads=payloads, anonymous=anonymous))

    # State

    @property
    def config(self) -> Config:
        """The pool's settings."""
        return self._cluster.config

    @property
    def local_address(self) -> tuple[str, int]:
        """The advertised IP address and port."""
        return self._get(lambda c: c.local_address)

    def members(self) -> list[Member]:
        """Return all known members, including those that failed or left."""
        return self._get(lambda c: c.members())

    def member(self, name: str) -> Member | None:
        """Return the member with this name, or None."""
        return self._get(lambda c: c.member(name))

    def owner(self, key: str | bytes, *, tags: Mapping[str, str] | None = None) -> Member | None:
        """Return the live member that owns a key, or None; see `gossip.Cluster.owner`."""
        return self._get(lambda c: c.owner(key, tags=tags))

    def owners(
        self, key: str | bytes, count: int, *, tags: Mapping[str, str] | None = None
    ) -> list[Member]:
        """Return a key's owner and its successors; see `gossip.Cluster.owners`."""
        return self._get(lambda c: c.owners(key, count, tags=tags))

    def changes(self, since: int = 0) -> list[Change]:
        """Return the status changes with their evidence; see `gossip.Cluster.changes`."""
        return self._get(lambda c: c.changes(since))

    def paths(self) -> dict[str, ProbePath]:
        """Return how each member answered our last probe."""
        return self._get(lambda c: c.paths())

    def suspects(self) -> dict[str, Suspected]:
        """Return the members under suspicion by name."""
        return self._get(lambda c: c.suspects())

    def telemetry(self) -> Telemetry:
        """Return counters, gauges and samples for metrics."""
        return self._get(lambda c: c.telemetry())

    def stats(self) -> dict[str, str]:
        """Statistics and counters; see `gossip.Cluster.stats`."""
        return self._get(lambda c: c.stats())

    @overload
    def subscribe(self, *, limit: int = ..., kinds: None = None) -> SyncSubscription[Event]: ...

    @overload
    def subscribe(
        self, *, limit: int = ..., kinds: tuple[type[_Kind], ...]
    ) -> SyncSubscription[_Kind]: ...

    @overload
    def subscribe(self, *, after: str) -> SyncSubscription[UserEvent | EventsMissed]: ...

    @overload
    def subscribe(
        self, *, after: str, limit: int = ..., kinds: tuple[type[_Kind], ...]
    ) -> SyncSubscription[_Kind | EventsMissed]: ...

    def subscribe(
        self,
        *,
        limit: int = 1024,
        kinds: tuple[type[Any], ...] | None = None,
        after: str | None = None,
    ) -> SyncSubscription[Any]:
        """Subscribe to member events, user events and queries; see `gossip.Cluster.subscribe`.

        With a snapshot, subscribe before `start`: the missed events may arrive before it returns.
        """
        options: dict[str, Any] = {"limit": limit, "kinds": kinds, "after": after}
        with self._lock:
            if self._thread is None and not self._closed:
                return SyncSubscription(self, self._cluster.subscribe(**options))
        return SyncSubscription(self, self._get(lambda c: c.subscribe(**options)))

    def on_event(
        self,
        name: str,
        handler: Callable[[FiredEvent], object],
        *,
        on_missed: Callable[[int], object] | None = None,
        latest: bool = False,
        services: Mapping[str, Iterable[str]] | None = None,
        send_error: bool = False,
    ) -> None:
        """Run a handler for each user event of a name; see `gossip.Cluster.on_event`.

        A plain function runs in a worker thread and may use this cluster.
        """

        async def register(cluster: Cluster) -> None:
            cluster.on_event(name, handler, **options)

        options: dict[str, Any] = {"on_missed": on_missed, "latest": latest}
        options |= {"services": services, "send_error": send_error}
        with self._lock:
            if self._thread is None and not self._closed:
                self._cluster.on_event(name, handler, **options)
                return
        self.call(register)


class SyncSubscription(Generic[_Item]):
    """A blocking iterator of events. It ends when the cluster or the subscription closes.

    Made by `SyncCluster.subscribe`. One thread reads it; any may close it.
    """

    def __init__(self, cluster: SyncCluster, events: Subscription[_Item]) -> None:
        self._cluster = cluster
        self._events = events

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def __iter__(self) -> Iterator[_Item | Gap]:
        return self

    def __next__(self) -> _Item | Gap:
        if (event := self.get()) is None:
            raise StopIteration
        return event

    def get(self, timeout: float | None = None) -> _Item | Gap | None:
        """The next event, or None at the end.

        Args:
            timeout: seconds to wait at most; None waits for ever.

        Raises:
            TimeoutError: no event arrived in time. No event is lost.
        """

        async def read(_cluster: Cluster) -> _Item | Gap | None:
            return await anext(self._events, None)

        try:
            return self._cluster.call(read, timeout=timeout)
        except GossipError:
            if not self._cluster.closed:
                raise
        self._cluster.close()  # joins the thread; queued events remain readable
        try:
            self._events.__anext__().__await__().send(None)
        except StopIteration as done:
            return cast("_Item | Gap", done.value)
        except StopAsyncIteration:
            pass
        return None

    def close(self) -> None:
        """End the iteration after the queued events."""

        async def end(_cluster: Cluster) -> None:
            self._events.close()

        with contextlib.suppress(GossipError):  # closed with its cluster
            self._cluster.call(end)
