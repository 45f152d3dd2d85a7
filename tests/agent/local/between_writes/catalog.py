"""A real store behind a slow connection, which shows the judge the result of every write."""

import asyncio

from agent.local.anti_entropy.catalogs import StoredCatalog
from agent.model.entries import Deregistration, NodeEntry, Registration
from tests.agent.local.between_writes.view import SeenCheck, SeenService, View

NODE_ENTRY = NodeEntry(node="one", address="127.0.0.1")


def view_of(services, checks):
    """Return the view of entries from the agent or from the store."""
    return View(
        {one.id: SeenService(one.service, one.port) for one in services},
        {
            one.check_id: SeenCheck(
                owner=one.service_id,
                status=one.status.value,
                notes=len(one.notes),
                output=one.output,
            )
            for one in checks
        },
    )


def write_text(write):
    if isinstance(write, Deregistration):
        return f"remove {write.service_id or write.check_id}"
    parts = [write.service.id] if write.service else []
    parts += [f"{check.check_id}={check.status.value}" for check in write.checks]
    return f"write {' '.join(parts) or 'the node'}"


class WatchedCatalog:
    """The syncer's catalog. Each write is described in the list `trace`.

    Attributes:
        seconds: the time that a request takes to reach the store.
        is_busy: whether a request is on its way.
    """

    def __init__(self, store, judge, trace):
        self.seconds = 0.0
        self.is_busy = False
        self._store = store
        self._stored = StoredCatalog(store, NODE_ENTRY.node)
        self._judge = judge
        self._trace = trace

    async def read(self):
        await self._travel()
        self._trace.append("  full sync")
        return await self._stored.read()

    async def write(self, write, token=""):
        await self._travel()
        self._trace.append(f"  {write_text(write)}")
        await self._stored.write(write, token)
        known = len(self._judge.faults)
        self._judge.agent_wrote(self._view())
        self._trace.extend(f"    WRONG: {fault.text}" for fault in self._judge.faults[known:])

    async def lose(self, owner):
        """Remove a service or the node, as ``/v1/catalog/deregister`` does."""
        await self._store.deregister(Deregistration(node=NODE_ENTRY.node, service_id=owner))
        self._judge.others_wrote(self._view())

    async def leave_and_join(self):
        """Remove the node and add it without services, as the leader does."""
        await self._store.deregister(Deregistration(node=NODE_ENTRY.node))
        await self._store.register(Registration(node=NODE_ENTRY))
        self._judge.others_wrote(self._view())

    async def _travel(self):
        self.is_busy = True
        try:
            await asyncio.sleep(self.seconds)
        finally:
            self.is_busy = False

    def _view(self):
        found = self._store.catalog.node(NODE_ENTRY.node)
        services = found.services.values() if found else ()
        return view_of(services, self._store.catalog.node_checks(NODE_ENTRY.node))
