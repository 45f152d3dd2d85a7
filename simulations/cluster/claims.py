"""Resolve the selectors of an ``expect`` step, and tell what each node is expected to see.

A node sees only the members of its pool, so it gets only that part of the step's claim.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING

from simulations.cluster.results.outcomes import Claim
from simulations.plans.steps import WAN, datacenter_of, datacenters_in, names_in

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from random import Random

    from simulations.cluster.host import Host
    from simulations.cluster.pool import Pool
    from simulations.plans.plan import Step

__all__ = ["SelectionError", "claims_of", "skipped_nodes"]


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


def skipped_nodes(
    step: Step, pool: Pool, starting: Iterable[str], checked: Sequence[Host]
) -> list[str]:
    """Return the `starting` nodes that ``all`` or ``dc:`` would have selected if they already ran.

    `checked` are the nodes of `claims_of`.
    """
    wan = step.pool == WAN
    servers = {host.name for host in pool.servers()}
    programs = {program.name: program for program in pool.plan.programs}

    def is_skipped(name: str) -> bool:
        if wan and name not in servers:
            return False
        datacenter = datacenter_of(name) if pool.plan.datacenters else ""
        has_program = not step.program or name in pool.plan.nodes_of(programs[step.program])
        if has_program and (step.nodes == "all" or datacenter in datacenters_in(step.nodes)):
            return True
        if step.alive == "all":
            return wan or any(host.datacenter == datacenter for host in checked)
        return datacenter in datacenters_in(step.alive)

    return [name for name in starting if is_skipped(name)]
