"""Routes that select or count members, at an agent in a crowd. Consul has none of them."""

import asyncio
from functools import partial

from simulations.bench.crowd.figures import AFTERMATH
from simulations.bench.crowd.subject import Stage
from simulations.bench.features.agents import WITHIN, Api
from simulations.bench.features.gaps import AGENT, Job
from simulations.bench.served import Served
from simulations.local.agent import LocalAgent
from simulations.local.wait import eventually
lazy from simulations.bench.features.trial import Trial

__all__ = ["measure"]

FIRST = "member-00000"
ZONE = "zone=a"
"""A tag that only the real agent has."""
READS = (
    ("members?member=", Job.CONSTANT, f"/v1/agent/members?member={FIRST}", FIRST),
    ("members?where=, one match", Job.CONSTANT, f"/v1/agent/members?where={ZONE}", '"zone"'),
    ("members?where=, all match", Job.LINEAR, "/v1/agent/members?where=role=node", FIRST),
    ("members?awaited", Job.LINEAR, "/v1/agent/members?awaited", FIRST),
    ("ready", Job.CONSTANT, "/v1/agent/ready", "Ready"),
    ("ready?at-least=", Job.CONSTANT, "/v1/agent/ready?at-least=5", "Ready"),
    ("ready?where=", Job.CONSTANT, f"/v1/agent/ready?where={ZONE}", "Ready"),
    ("targets", Job.LINEAR, "/v1/agent/targets?port=9100", FIRST),
    ("targets, one match", Job.CONSTANT, f"/v1/agent/targets?port=9100&where={ZONE}", "tag_zone"),
    ("metrics", Job.CONSTANT, "/v1/agent/metrics?format=prometheus", "gossip_"),
)
"""Each read's name, job and target, and a text that its answer must have."""


async def measure(trial: Trial) -> None:
    """Time each read after a member has joined, since an unchanged answer comes from a cache."""
    members = trial.input(500, "members", least=10)
    stage = Stage(members.size, arguments=[f"-tag={ZONE}"])
    subject = await trial.stack.enter_async_context(stage.subject(AGENT))
    if not isinstance(subject.agent, LocalAgent):
        raise TypeError("the agent has no HTTP API")
    await subject.join()
    await asyncio.sleep(AFTERMATH * trial.run.scale)
    await subject.drain()
    api = await Api.open(trial, Served(AGENT, subject.agent))

    async def add_member() -> None:
        subject.crowd.add()
        await eventually(subject.crowd.all_sent, within=WITHIN, every=0.005)
        await subject.calm()

    for name, job, target, text in READS:
        read = api.reading(target, has=text)
        await trial.time(name, job, members, read, cpu=subject.cpu, prepare=add_member)
    fire = partial(api.call, "PUT", f"/v1/event/fire/deploy?node={FIRST}&unambiguous", has="deploy")
    await trial.time("fire?unambiguous", Job.LINEAR, members, fire, cpu=subject.cpu)
