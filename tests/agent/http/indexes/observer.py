"""Repeats all reads after every write to a server's store, and checks three rules.

1. No index falls.
2. A read whose body has changed has a higher index.
3. A client that blocks on the old index gets the new body.
"""

import asyncio
import traceback
from contextlib import asynccontextmanager, suppress

from agent.http.answers import Renderer
from agent.model.entries import Deregistration
from tests.agent.http.indexes.follower import Follower, read
from tests.agent.http.indexes.reads import SESSION, all_targets
from tests.support.agents import eventually

PATIENCE = 10
"""Seconds that a blocked read may take to return. Its own wait is far longer."""
POLL = 0.005


class Observer:
    """The last answer to each read. It outlives a restart of the server."""

    def __init__(self, findings):
        self._findings = findings
        self._targets = all_targets()
        self._seen = {}
        self._followers = {}
        self._session = "none"
        self._turn = asyncio.Lock()

    @asynccontextmanager
    async def watching(self, server):
        """Hold back each write to the store until the previous one has been checked."""
        engine = server.store.engine
        commit = engine.commit

        async def commit_singly(batch):
            async with self._turn:
                for pending in batch:
                    await commit([pending])
                    self._findings.writes += 1
                    await self._look_once(server)

        engine.commit = commit_singly
        try:
            await self._wait_for_look(server)
            yield
            await self._wait_for_look(server)
        finally:
            engine.commit = commit
            async with self._turn:
                await self._stop_following(list(self._followers))

    async def catch_up(self):
        """Wait until the write in progress, if any, has been checked."""
        async with self._turn:
            pass

    async def _wait_for_look(self, server):
        """Make a write without effect, and wait until it has been checked."""
        await server.store.deregister(Deregistration(node="nobody"))
        await self.catch_up()

    async def _look_once(self, server):
        if self._findings.faults:
            return  # later faults may only be consequences
        try:
            await self._look(server)
        except Exception:  # noqa: BLE001 - the store would only log it
            self._findings.faults.append(traceback.format_exc())

    async def _look(self, server):
        await self._choose_session(server)
        await self._wait_for_followers(server)
        targets = {one.replace(SESSION, self._session): one for one in self._targets}
        dispatcher = server.http.dispatcher
        shared = dispatcher.renderer
        for target, name in targets.items():
            # Answers are cached by their index, which would hide a change that has none.
            dispatcher.renderer = Renderer()
            seen = await read(server, target)
            dispatcher.renderer = shared
            self._compare(name, self._seen.get(target, seen), seen)
            self._seen[target] = seen
            if target not in self._followers:
                self._followers[target] = Follower(server, target, seen)
        if not self._findings.faults:
            await self._check_followers()
            await self._wait_for_followers(server)

    def _compare(self, name, old, new):
        has_changed = new.content != old.content
        self._findings.changes[name] += has_changed
        if new.index < old.index:
            self._findings.faults.append(f"{name}: the index fell, {old.index} to {new.index}")
        elif has_changed and new.index == old.index:
            self._findings.faults.append(f"{name}: the body changed at the same index {old.index}")

    async def _check_followers(self):
        def behind():
            followers = self._followers.items()
            return [at for at, one in followers if one.seen.content != self._seen[at].content]

        with suppress(TimeoutError):
            await eventually(lambda: not behind(), within=PATIENCE, every=POLL)
        for target in behind():
            self._findings.faults.append(f"{target}: a blocked read did not get the new body")

    async def _wait_for_followers(self, server):
        """Wait until all are blocked, so that a write has to wake them."""

        def are_blocked():
            for follower in self._followers.values():
                if follower.task.done():
                    follower.task.result()
            return server.store.watch.waiting >= len(self._followers)

        await asyncio.sleep(0)  # the woken ones still count as waiting until they run
        await eventually(are_blocked, within=PATIENCE, every=POLL)

    async def _choose_session(self, server):
        """Read one session until it has been seen to end, and then the newest one."""
        target = f"/v1/session/info/{self._session}?"
        sessions = server.store.sessions.all()
        has_ended = target in self._followers and self._seen[target].content[1].strip() == b"[]"
        if has_ended and sessions:
            await self._stop_following([target])
            self._session = max(sessions, key=lambda session: session.create_index).id

    async def _stop_following(self, targets):
        tasks = [self._followers.pop(target).task for target in targets]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
