"""Fire an event for another datacenter, and record what became of the request.

An event that has to open the connection between the servers takes one more round trip, or two if
the plan is encrypted.
"""

import uuid

from simulations.cluster.firing import fire_path, further_parts
from simulations.cluster.results.datacenters import Crossing
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.observe import Observer
lazy from simulations.cluster.results.datacenters import DatacentersRecord
lazy from simulations.plans.plan import Step

__all__ = ["fire_across"]

ANSWER_WITHIN = 60.0
"""Longer than an agent tries to forward a request, so that its own error is reported."""


async def fire_across(
    host: Host, step: Step, number: int, record: DatacentersRecord, observer: Observer
) -> str:
    """Fire the events of the step with this index, up to the first failure. Return that, or "".

    It is not raised, so that the step waits for the answers to its other nodes too.
    """
    for _ in range(step.count):
        # We choose the ID, to recognise an event that arrives although its confirmation was lost.
        key = str(uuid.uuid4())
        path = fire_path(step, dc=step.datacenter, id=key)
        at = observer.now
        error = ""
        try:
            answer = await host.agent.call("PUT", path, step.payload.encode(), within=ANSWER_WITHIN)
        except OSError as failure:
            # The request and the path of a temporary socket would only hide the agent's reason.
            error = str(failure).split(f"{host.agent.socket}: ", 1)[-1] or type(failure).__name__
        else:
            record.merge_parts(key, further_parts(answer.json()))
        record.crossed(
            Crossing(key, step.name, host.name, step.datacenter, number, at, observer.now, error)
        )
        if error:
            return f"{host.name} could not confirm the event for {step.datacenter}: {error}"
    return ""
