"""Reads of retained events and of the log, and fires that share their syncs."""

from __future__ import annotations

import asyncio
import uuid
from functools import partial
from itertools import count
from typing import TYPE_CHECKING

from simulations.bench.features.agents import Api, Watchers, start
from simulations.bench.features.gaps import AGENT, Job

if TYPE_CHECKING:
    from simulations.bench.features.trial import Trial

__all__ = ["measure"]


async def measure(trial: Trial) -> None:
    """Time one agent that is alone in its pool."""
    agent = await start(trial, "agent")
    api = await Api.open(trial, agent)
    if trial.system == AGENT:
        await _time_retained(trial, api)
    await _time_log(trial, api)


async def _time_retained(trial: Trial, api: Api) -> None:
    time = partial(trial.time, cpu=api.served.cpu)
    versions = count()

    async def retain(name: str = "config-0") -> None:
        await api.call("PUT", f"/v1/event/fire/{name}?retain", b"%d" % next(versions), has=name)

    retained = trial.input(25, "retained events")
    for number in range(retained.size):
        await retain(f"config-{number}")
    one = "/v1/event/retained?local&name=config-0"
    read_one = api.reading(one, has="config-0")
    read_all = api.reading("/v1/event/retained?local", has="config-0")
    await time("retained?local after a change", Job.LINEAR, retained, read_all, prepare=retain)
    await time("retained?name= after a change", Job.CONSTANT, retained, read_one, prepare=retain)
    await time("retained?name=", Job.CONSTANT, retained, read_one)

    queries = trial.input(20, "queries")
    watchers = await Watchers.open(trial, api, one, queries.size)
    wake = partial(watchers.wake, retain)
    await time(
        "wake readers of a retained event", Job.LINEAR, queries, wake, prepare=watchers.block
    )


async def _time_log(trial: Trial, api: Api) -> None:
    time = partial(trial.time, cpu=api.served.cpu)

    async def fire(sender: Api = api) -> None:
        await sender.call("PUT", "/v1/event/fire/deploy", b"v2", has="deploy")

    async def fire_together() -> None:
        await asyncio.gather(*map(fire, senders))

    clients = trial.input(10, "clients")
    senders = [await Api.open(trial, api.served) for _ in range(clients.size)]
    logged = trial.input(400, "logged events")
    for _ in range(logged.size // clients.size):
        await fire_together()
    if trial.system == AGENT:
        # The list has a fixed length, and so has this page of the feed.
        detailed = api.reading("/v1/event/list?detailed", has='"last"')
        page = api.reading("/v1/event/feed?listable&limit=10", has='"Kind":"event"')
        again = partial(api.call, "PUT", f"/v1/event/fire/last?id={uuid.uuid4()}", has="last")
        await time("fire with a used ID", Job.CONSTANT, logged, again)
        fire_last = partial(api.call, "PUT", "/v1/event/fire/last", has="last")
        await time("list?detailed after a fire", Job.CONSTANT, logged, detailed, prepare=fire_last)
        await time("a page of feed?listable", Job.CONSTANT, logged, page)
    await time("fire at once", Job.LINEAR, clients, fire_together)
