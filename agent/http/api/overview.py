"""``/v1/agent/overview`` and ``/v1/agent/agreement``: the state of a pool as a whole.

docs/reference/http-api.md lists the states and fields. Both routes answer 404 to ``?wan`` on an
agent outside that pool. The finer rules of the states are:

* A single failure whose machine answers is ``failed``, not ``isolated``. The headline of ``failed``
  names up to two members, and the reason describes the newest case. ``Reason`` names each further
  problem after "Also:".
* A ``partition`` takes at least two members, or three if this agent probed none of them.
* ``leaderless`` needs an agent that is a server, lists one, or has seen one since its start. Any
  other client cannot tell its pool from one without servers, so it stays ``well``. ``Next`` names
  the readable servers. An agent that is cut off says only that it reaches no leader.
* A datacenter is ``lost`` if its servers have failed, not left. One with Consul's servers is
  leaderless if no majority of them is alive.
* For ``critical``, ``serfHealth`` counts only if its node is not listed as failed or left in the LAN
  pool, and has not joined, returned or been removed in the last 20 s. If more members are unhealthy
  than ``Checks`` covers, that finding comes first and names them all.
* ``expected`` also covers a server of a datacenter that has ``left``.

The finer rules of the fields are:

* Each of ``Problems`` has ``State``, ``Summary``, ``Reason`` and ``Next``.
* ``Leader`` is empty in the WAN pool, and unless the leader is known, alive and readable.
* ``Expected`` has up to 1,000 members with ``Name``, ``Due`` and ``Late``, overdue ones first.
* ``Checks`` has one check of each service before the second of any. Each has ``Node``, ``CheckID``,
  ``Name``, ``ServiceName``, ``Maintenance``, and 512 characters of ``Output`` and ``Notes``. The
  agent's own checks are always current, also without a server.
* ``Unhealthy`` has the sorted names of the live members that have reported a lasting failure and no
  recovery. It is empty for the WAN pool.
* Each of ``Datacenters`` has ``Name``, ``State``, the numbers of ``Alive`` and ``Failed`` servers,
  ``Flaps``, and the ``Port`` and ``Error`` of a failed probe. ``Expected`` and ``Due`` name the
  next server that should return, and ``Planned`` is true if all failed ones should. ``Suspected``
  is true if the WAN pool suspects all alive ones. Names and states of datacenters need no permission.
* Each of ``Flapping`` has ``Name`` and ``Count``. Each of ``Rollouts`` has ``Name`` and the
  ``LTime`` of the last step, the latest first, and needs ``event`` read.
* The overview never starts a comparison for ``Agreement``. ``Score`` is 0 until it has lasted 10 s.
"""

import asyncio
from functools import partial

from agent.acl.rights import ALL_NODES
from agent.http.access import own_node, reads
from agent.http.api.readable import READABLE
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.error_responses import HttpError
from agent.http.reading import store_of
from agent.monitoring.overview import Overview, Shows, round_trip
from agent.monitoring.reach import lone_warning
from agent.monitoring.survey import CATALOG_PATH, WAN_PATH, Report
from agent.pools.phrases import some_names
lazy from agent.pools.pool import Pool

__all__ = ["pool_of", "report_for", "routes", "visible_members"]

SLICE = 256
"""Coordinates per turn of the event loop."""


def routes() -> tuple[Route, ...]:
    """Return the routes. Consul has none of them."""
    return (
        Route("/v1/agent/overview", Methods.READ, overview, reads("agent", own_node)),
        Route("/v1/agent/agreement", Methods.READ, agreement, reads("agent", own_node)),
        Route(CATALOG_PATH, Methods.READ, catalog_facts, READABLE, forwards=Forwards.LEADER),
        Route(WAN_PATH, Methods.READ, federation, READABLE, forwards=Forwards.SERVER),
    )


async def overview(call: Call) -> Reply:
    """Tell whether all is well. ``?coordinates`` adds the members' positions."""
    pool, shows = pool_of(call), visible_members(call)
    report = await report_for(call)
    data = Overview(call.agent, pool, shows, report, call.monitor).render()
    if not call.has("coordinates"):
        return Reply(data)
    known, positions = pool.cluster.coordinates(), {}
    for name in filter(shows, known):
        vector = [round(value, 6) for value in known[name].vec]
        positions[name] = {"Vec": vector, "RTT": round_trip(pool.cluster, name)}
        if len(positions) % SLICE == 0:
            await asyncio.sleep(0)
    return Reply(data | {"Coordinates": positions})


async def agreement(call: Call) -> Reply:
    """Tell whether the members consider the same members alive."""
    pool, shows = pool_of(call), visible_members(call)
    data = (await pool.agreement.compare()).render(shows)
    # All members that are asked may agree because they are on one side of a partition.
    if failed := sorted(filter(shows, pool.cluster.internals.failed_names())):
        data["Failed"] = failed
        data["Text"] += f" Listed as failed, and not asked: {some_names(failed)}."
    warning = lone_warning(pool, may_name=shows is None)
    return Reply(data | {"Warning": warning} if warning else data)


async def catalog_facts(call: Call) -> Reply:
    """Summarize the catalog for the overview of the agent that ``?node=`` names."""
    facts = await call.monitor.survey.catalog_facts(store_of(call), call.rights, call.get("node"))
    return Reply(facts.render())


async def federation(call: Call) -> Reply:
    """Describe the other datacenters for the overview of a client."""
    return Reply(call.monitor.survey.federation(call.rights).render())


async def report_for(call: Call, *, fresh: bool = True) -> Report:
    """Return what the token may know about leader, checks and datacenters."""
    return await call.monitor.survey.report(call.token, call.rights, fresh=fresh)


def pool_of(call: Call) -> Pool:
    """Return the pool that ``?wan=`` selects, or raise `HttpError` 404."""
    pool = call.agent.wan if call.get("wan") else call.agent.lan
    if pool is None:
        raise HttpError(404, "This agent is not in the WAN pool")
    return pool


def visible_members(call: Call) -> Shows:
    """Return the test for the members that the token may read; None if it may read all."""
    if call.rights is None or call.rights.grants(ALL_NODES):
        return None
    return partial(call.rights.reads, "node")
