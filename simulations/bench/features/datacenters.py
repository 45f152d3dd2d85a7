"""Requests with ``?dc=``, which one server forwards to another. The CPU time is that of both."""

from functools import partial

from simulations.bench.features.agents import Api, cpu_of, start, wait_for_leader
from simulations.bench.features.gaps import Job
from simulations.bench.features.keys import time_keys
from simulations.bench.served import Catalog
lazy from simulations.bench.features.trial import Trial

__all__ = ["UNLIKE", "measure"]

UNLIKE = """both figures are the sum of two servers. Ours encrypt what they forward with the gossip
key, while Consul's send it in the clear. Ours also sync a fired event to disk, and Consul's do not."""
REMOTE = "dc=dc2"


async def measure(trial: Trial) -> None:
    """Time keys, a service's health and a fire in the other datacenter."""
    near = await start(trial, "near")
    far = await start(trial, "far", datacenter="dc2")
    await near.agent.join([far.agent.wan] if far.agent.wan else [], wan=True)
    await wait_for_leader(near, REMOTE)
    api, cpu = await Api.open(trial, near, REMOTE), cpu_of(near, far)
    keys = await time_keys(trial, api, cpu)

    instances = trial.input(50, "instances")
    catalog = Catalog(instances.size, 1)
    await far.fill(catalog)
    health = api.reading("/v1/health/service/web", has=f'"web-{instances.size - 1}"')
    await trial.time("read a service's health", Job.LINEAR, instances, health, cpu=cpu)
    fire = partial(api.call, "PUT", "/v1/event/fire/deploy", b"v2", has='"deploy"')
    await trial.time("fire", Job.CONSTANT, keys, fire, cpu=cpu)
