"""Resolve the selectors of an ``expect`` step, and tell what each node is expected to see.

A node sees only the members of its pool, so it gets only that part of the step's claim.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from simulations.cluster.results.outcomes import Claim
from simulations.plans.steps import WAN, datacenters_in, names_in

if TYPE_CHECKING:
    from random import Random

    from simulations.cluster.host import Host
    from simulations.cluster.pool import Pool
    from simulations.plans.plan import Step

__all__ = ["SelectionError", "claims_of"]


class SelectionError(Exception):
    """A step has no node to be checked on, or claims something that none of its nodes can see."""


def claims_of(step: Step, pool: Pool, rng: Random) -> list[tuple[Host, Claim]]:
    """Return the claim for each node that has something to check. Raises SelectionError."""
    wan = step.pool == WAN
    members = pool.servers() if wan else list(pool.hosts.values())
    hosts = pool.select(step.nodes, rng, step.program, among=members)
    own = {host.datacenter for host in hosts}
    visible = [member for member in members if wan or member.datacenter in own]

    def names(selector: str) -> list[str]:
        is_named = names_in(selector) or datacenters_in(selector)
        among = members if is_named else visible
        found = pool.select(selector, rng, among=among, with_stopped=selector != step.alive)
        return [host.name for host in found]

    claim, empty = Claim.of(step, names)
    if empty or not hosts:
        raise SelectionError(f"{empty if hosts else step.nodes} selects no node")
    if wan or not pool.plan.datacenters:
        return [(host, claim) for host in hosts]
    if unseen := claim.statuses.keys() - {member.name for member in visible}:
        raise SelectionError(f"no selected node is in the datacenter of {min(unseen)}")
    claims = []
    for host in hosts:
        statuses = {
            name: status
            for name, status in claim.statuses.items()
            if pool.hosts[name].datacenter == host.datacenter
        }
        if statuses or step.event or step.command or not host.running:  # a stopped node fails
            claims.append((host, replace(claim, statuses=statuses)))
    return claims
