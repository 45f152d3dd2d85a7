"""Reads of retained events and of the log, and fires that share their syncs."""

import asyncio
import uuid
from functools import partial
from itertools import count

from simulations.bench.features.agents import Api, Watchers, start
from simulations.bench.features.gaps import AGENT, Job
lazy from simulations.bench.features.trial import Input, Trial

__all__ = ["measure"]


async def measure(trial: Trial) -> None:
    """Time one agent that is alone in its pool."""
    agent = await start(trial, "agent")
    api = await Api.open(trial, agent)
    logged = await _fill_log(trial, api)
    if trial.system == AGENT:
        await _time_log(trial, api, logged)
        await _time_retained(trial, api)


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


async def _fill_log(trial: Trial, api: Api) -> Input:
    """Time concurrent fires, and then fire as many more as the log is to have."""

    async def fire_together() -> None:
        target = "/v1/event/fire/deploy"
        await asyncio.gather(*(one.call("PUT", target, b"v2", has="deploy") for one in senders))

    clients = trial.input(10, "clients")
    senders = [await Api.open(trial, api.served) for _ in range(clients.size)]
    await trial.time("fire at once", Job.LINEAR, clients, fire_together, cpu=api.served.cpu)
    logged = trial.input(400, "more events")
    for _ in range(logged.size // clients.size):
        await fire_together()
    return logged


async def _time_log(trial: Trial, api: Api, logged: Input) -> None:
    """The list has a fixed length, and so has this page of the feed."""
    time = partial(trial.time, cpu=api.served.cpu)
    fire = partial(api.call, "PUT", "/v1/event/fire/last", has="last")
    again = partial(api.call, "PUT", f"/v1/event/fire/last?id={uuid.uuid4()}", has="last")
    detailed = api.reading("/v1/event/list?detailed", has='"last"')
    page = api.reading("/v1/event/feed?listable&limit=10", has="deploy")
    await time("fire with a used ID", Job.CONSTANT, logged, again)
    await time("list?detailed after a fire", Job.CONSTANT, logged, detailed, prepare=fire)
    await time("a page of feed?listable", Job.CONSTANT, logged, page)
