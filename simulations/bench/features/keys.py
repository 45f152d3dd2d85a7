"""The operations on keys that several subjects time, each over its own path to the store."""

import os
from functools import partial
lazy from collections.abc import Callable

from simulations.bench.features.agents import Watchers
from simulations.bench.features.gaps import Job
lazy from simulations.bench.features.agents import Api
lazy from simulations.bench.features.trial import Input, Trial

__all__ = ["FIRST_KEY", "time_keys"]

FIRST_KEY = "app/0"


async def time_keys(trial: Trial, api: Api, cpu: Callable[[], float]) -> Input:
    """Fill the store, time reads, writes and blocking queries, and return the number of keys."""
    time = partial(trial.time, cpu=cpu)
    keys = trial.input(500, "keys")
    await api.put_all(f"app/{number}" for number in range(keys.size))
    change = partial(api.put, FIRST_KEY)
    await time("read a key", Job.CONSTANT, keys, api.reading(f"/v1/kv/{FIRST_KEY}", has=FIRST_KEY))
    await time("write a key", Job.CONSTANT, keys, change)
    list_all = api.reading("/v1/kv/app/?recurse", has=f'"app/{keys.size - 1}"')
    await time("list keys after a change", Job.LINEAR, keys, list_all, prepare=change)

    value = trial.input(50, "kB")

    async def write_large() -> None:
        await api.put("large", os.urandom(1000 * value.size))

    await time("write a value", Job.LINEAR, value, write_large)
    read_large = api.reading("/v1/kv/large", has='"large"')
    await time("read a new value", Job.LINEAR, value, read_large, prepare=write_large)

    queries = trial.input(20, "queries")
    watchers = await Watchers.open(trial, api, f"/v1/kv/{FIRST_KEY}", queries.size)
    wake = partial(watchers.wake, change)
    await time("wake blocking queries", Job.LINEAR, queries, wake, prepare=watchers.block)
    return keys
