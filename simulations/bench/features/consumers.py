"""Acknowledgements beside fires, with 1 and 64 consumers, and backlogs of 100 and 20,000."""

import asyncio
import json
from dataclasses import replace
from functools import partial

from simulations.bench.features.agents import Api, start
from simulations.bench.features.gaps import Job
from simulations.bench.features.trial import Input, require
lazy from simulations.bench.features.trial import Trial

__all__ = ["measure"]

CONSUMERS = 64
BACKLOGS = (100, 20_000)
"""The large input is 200 times the small one here, because a default log has room for it."""
SENDERS = 20


class _Shop:
    """The client of the first consumer."""

    def __init__(self, api: Api) -> None:
        self._api = api
        self._cursor = ""

    async def fire(self) -> None:
        await self._api.call("PUT", "/v1/event/fire/drop", b"key", has="drop")

    async def read(self) -> None:
        page = await self._api.call("GET", "/v1/event/feed?consumer=c0&limit=1", has="drop")
        self._cursor = json.loads(page.body)["Cursor"]

    async def acknowledge(self) -> None:
        await self._api.call("PUT", f"/v1/event/ack/c0?cursor={self._cursor}", has="")

    async def fire_and_read(self) -> None:
        await self.fire()
        await self.read()

    async def read_and_acknowledge(self) -> None:
        await self.read()
        await self.acknowledge()


async def measure(trial: Trial) -> None:
    """Time one agent that is alone in its pool."""
    api = await Api.open(trial, await start(trial, "agent"))
    small, large = (max(2, round(size * trial.run.scale)) for size in BACKLOGS)
    backlog = Input(small if trial.factor == 1 else large, f"backlogs of {small:,} / {large:,}")
    for number in range(CONSUMERS):
        await api.call("PUT", f"/v1/event/consumer/c{number}?name=drop", has="drop")
    await _fill(trial, api, backlog.size)
    await _time_one_event(trial, api, backlog, f"{CONSUMERS} consumers")
    await _time_whole_backlog(trial, api, backlog)
    for number in range(1, CONSUMERS):
        await api.call("DELETE", f"/v1/event/consumer/c{number}", has="")
    await _time_one_event(trial, api, backlog, "1 consumer")


async def _fill(trial: Trial, api: Api, count: int) -> None:
    senders = [_Shop(await Api.open(trial, api.served)) for _ in range(SENDERS)]
    for fired in range(0, count, SENDERS):
        await asyncio.gather(*(sender.fire() for sender in senders[: count - fired]))


async def _time_one_event(trial: Trial, api: Api, backlog: Input, setting: str) -> None:
    """Each fire is paired with an acknowledgement, so the backlog keeps its size."""
    shop = _Shop(api)
    time = partial(trial.time, job=Job.CONSTANT, given=backlog, cpu=api.served.cpu)
    await time(f"fire, {setting}", operation=shop.fire, prepare=shop.read_and_acknowledge)
    await time(f"ack, {setting}", operation=shop.acknowledge, prepare=shop.fire_and_read)
    await time(f"read an entry, {setting}", operation=shop.read)
    first = json.loads((await api.call("GET", "/v1/event/consumers", has="c0")).body)[0]
    require(first["Backlog"] == backlog.size, f"the backlog is as before: {first}")


async def _time_whole_backlog(trial: Trial, api: Api, backlog: Input) -> None:
    """Each sample is one request, and uses up one of the other consumers."""
    end = json.loads((await api.call("GET", "/v1/event/feed?after=now", has="")).body)["Cursor"]
    numbers = iter(range(1, CONSUMERS))

    async def acknowledge_all() -> None:
        await api.call("PUT", f"/v1/event/ack/c{next(numbers)}?cursor={end}", has="")

    run = replace(trial.run, seconds=0.0, rounds=min(trial.run.rounds, CONSUMERS - 1))
    await replace(trial, run=run).time(
        "ack all at once", Job.LINEAR, backlog, acknowledge_all, cpu=api.served.cpu
    )
