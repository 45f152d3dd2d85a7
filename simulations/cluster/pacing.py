"""Start a large plan without overloading the machine, and find out when its joins are over.

Small plans start all agents at once, and each joins through the seeds: the first nodes of its
datacenter. With hundreds of agents, the seeds get too little CPU to answer in time. The joins then
succeed one by one, for minutes, and each is gossiped to the whole pool. So a staged plan has four steps:

1. All agents but the seeds start, a few at a time. Each joins a *group* through a *partner*, which
   it takes for one more seed. Gossip within a group is cheap.
2. A reload removes the partners. Every agent now has the configuration of any other plan, so it
   looks for the same seeds after a fault.
3. The seeds start. A few members of each group find them, and all groups merge at once.
4. The views become right, and later the gossip ends; see `wait_for_quiet`.

Before the plan, an agent has 60 s to answer, and the views have 120 s to become right. In a staged
plan, both grow in proportion to the size above 50 nodes. If the gossip does not end in time, the
plan begins with a warning. The programs start after that, so nothing waits for the gossip of
guests. Without staging, two cores start about 100 agents.
"""

import asyncio
lazy from collections.abc import Awaitable, Callable, Iterable, Sequence

from simulations.local.wait import eventually
lazy from simulations.cluster.host import Host
lazy from simulations.plans.plan import Plan

__all__ = [
    "a_few_at_a_time",
    "is_large",
    "is_staged",
    "partners",
    "require_running",
    "scaled",
    "wait_for_quiet",
]

MAX_SMALL = 50
"""The most nodes that need no stages. Two cores start that many at once in about ten seconds."""
AT_A_TIME = 8
"""How many agents of a staged plan are starting at one time."""
GROUP_SIZE = 10
"""Larger groups gossip more in stage 1, and more groups burden the seeds in stage 3."""
QUIET_INTERVAL = 1.0
"""Seconds between two rounds of questions about the gossip."""


def is_large(plan: Plan) -> bool:
    """Whether the plan has more than `MAX_SMALL` nodes."""
    return plan.nodes > MAX_SMALL


def is_staged(plan: Plan) -> bool:
    """Whether the agents start in stages: as the plan says, or else if it is large."""
    return is_large(plan) if plan.staged is None else plan.staged


def scaled(timeout: float, plan: Plan) -> float:
    """Return the timeout. For a staged plan above `MAX_SMALL` nodes, it grows with the size."""
    return timeout * max(1.0, plan.nodes / MAX_SMALL) if is_staged(plan) else timeout


def partners(hosts: Sequence[Host]) -> dict[Host, list[Host]]:
    """Divide nodes into groups within their datacenters. Return each one's partner, if it has one."""
    found = {}
    for datacenter in dict.fromkeys(host.datacenter for host in hosts):
        lan = [host for host in hosts if host.datacenter == datacenter]
        for start in range(0, len(lan), GROUP_SIZE):
            first, *others = lan[start : start + GROUP_SIZE]
            # The first needs a partner too, or it would go on dialing the seeds every second.
            found[first] = others[:1]
            found |= {other: [first] for other in others}
    return found


async def a_few_at_a_time(action: Callable[[Host], Awaitable[None]], hosts: Iterable[Host]) -> None:
    """Await `action` for each node, in their order. The first error cancels the rest."""
    waiting = iter(hosts)

    async def work() -> None:
        for host in waiting:
            await action(host)

    workers = [asyncio.create_task(work()) for _ in range(AT_A_TIME)]
    try:
        await asyncio.gather(*workers)
    finally:
        for worker in workers:
            worker.cancel()
        await asyncio.wait(workers)


def require_running(hosts: Iterable[Host]) -> None:
    """Raise RuntimeError if an agent has ended, instead of waiting minutes for it in vain."""
    for host in hosts:
        if not (process := host.agent.process).running:
            raise RuntimeError(
                f"{host.name} ended with status {process.exit_status} "
                f"before the plan began{process.tail()}"
            )


async def wait_for_quiet(hosts: Sequence[Host], within: float) -> bool:
    """Wait until the agents show that gossip has ended. Return False if `within` seconds pass first.

    Every broadcast is sent several times, so agents go on counting duplicates while any of them has
    one queued. The pool is quiet if no agent's count has changed between two rounds of questions.
    Each health score must be 0 too, because an agent that has been overloaded probes more slowly.
    Only probes lower the score, so that of a datacenter's only node does not count.

    Raises:
        RuntimeError: an agent has ended.
    """
    earlier: list[int] | None = None

    async def is_quiet() -> bool:
        nonlocal earlier
        require_running(hosts)
        duplicates = []
        for host in hosts:  # one by one, so that the questions do not overload the machine
            stats = (await host.agent.call("GET", "/v1/agent/self")).json()["Stats"]["serf_lan"]
            if int(stats["health_score"]) and int(stats["members"]) > 1:
                return False
            duplicates.append(int(stats.get("messages_heard_again", 0)))
        is_unchanged = duplicates == earlier
        earlier = duplicates
        return is_unchanged

    try:
        return await eventually(is_quiet, within=within, every=QUIET_INTERVAL)
    except TimeoutError:
        return False
