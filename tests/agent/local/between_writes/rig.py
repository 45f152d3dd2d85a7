"""An agent's real local state and syncer, to which the operations of a story are applied."""

import asyncio
import random
from functools import lru_cache

from agent.decode import Body
from agent.local.anti_entropy.schedule import Syncer
from agent.local.maintenance import maintain_node, maintain_service
from agent.local.state import LocalState
from agent.model.definitions import check_definition, service_definition
from agent.model.entries import Status
from tests.agent.local.between_writes import story
from tests.agent.local.between_writes.catalog import NODE_ENTRY, view_of
from tests.support.agents import agent_config


def check_body(check):
    return {"CheckID": check.id, "Status": check.status, "Notes": "n" * check.notes, "TTL": "99h"}


@lru_cache
def defined_check(check, owner=story.NODE):
    return check_definition(Body(check_body(check) | {"Name": check.id, "ServiceID": owner}))


@lru_cache
def defined_service(service):
    body = {
        "ID": service.id,
        "Name": service.id.partition("-")[0],
        "Port": service.port,
        "Checks": [check_body(check) for check in service.checks],
    }
    return service_definition(Body(body))


class Rig:
    """One agent across its restarts. `local` is the state of its current run."""

    def __init__(self, catalog, data_dir):
        self._catalog = catalog
        self._data_dir = data_dir
        self._configured = {}

    async def start(self):
        self.local = LocalState(self._config(), self._data_dir)
        await self.local.start()
        syncer = Syncer(
            self.local,
            self._catalog,
            node=lambda: NODE_ENTRY,
            members=lambda: 1,
            update_interval=20.0,
            rng=random.Random(0),
        )
        self._syncing = asyncio.create_task(syncer.run())

    async def stop(self):
        self._syncing.cancel()
        await asyncio.wait([self._syncing])
        await self.local.stop()
        if not self._syncing.cancelled():
            self._syncing.result()  # raises what ended the syncer

    def view(self):
        services = [service.entry for service in self.local.services.values()]
        return view_of(services, [check.entry for check in self.local.checks])

    async def apply(self, operation):
        """Apply an operation, unless its owner is missing. It does not wait for the sync."""
        match operation:
            case story.Restart():
                await self.stop()
                if isinstance(operation, story.Rejoin):
                    await self._catalog.leave_and_join()
                self._edit(operation)
                await self.start()
            case story.Reload():
                self._edit(operation)
                async with self.local.lock:
                    self.local.follow(self._config())
            case story.Register(service, replace_checks):
                definition = defined_service(service)
                await self.local.register_service(definition, replace_checks=replace_checks)
            case story.Deregister(service):
                await self.local.deregister_service(service)
            case _ if operation.owner == story.NODE or operation.owner in self.local.services:
                await self._apply_to_owner(operation)

    async def _apply_to_owner(self, operation):
        checks = self.local.checks.of(operation.owner)
        ids = sorted(check.entry.check_id for check in checks if check.entry.type == "ttl")
        match operation:
            case story.AddCheck(owner, check):
                await self.local.register_check(defined_check(check, owner))
            case story.RemoveCheck() if ids:
                await self.local.deregister_check(ids[0])
            case story.Update(_, status, output, all_checks):
                for check_id in ids if all_checks else ids[:1]:
                    self.local.update_ttl(check_id, Status(status), output)
            case story.Maintain(story.NODE, enable):
                await maintain_node(self.local, enable=enable)
            case story.Maintain(owner, enable):
                await maintain_service(self.local, owner, enable=enable)
            case story.Lose(owner):
                await self._catalog.lose(owner)

    def _edit(self, reload):
        for dropped in reload.drop:
            self._configured.pop(dropped, None)
        self._configured |= {one.id: one for one in reload.put}

    def _config(self):
        parts = self._configured.values()
        return agent_config(
            NODE_ENTRY.node,
            services=tuple(defined_service(one) for one in parts if isinstance(one, story.Service)),
            checks=tuple(defined_check(one) for one in parts if isinstance(one, story.Check)),
        )
