"""Refuse, before the start, the tags that whole agents would refuse later.

A plan's ``role`` is for its clients. A server keeps its own; see `Plan.tags_on`.
"""

import json
lazy from collections.abc import Iterator, Mapping

from simulations.cluster.agent_config import load_client
from simulations.plans.steps import ROLE, PlanError, names_in, step_place
from simulations.plans.tuning import tag_keys
lazy from simulations.plans.plan import Plan

__all__ = ["check_tags"]


def check_tags(plan: Plan) -> None:
    """Raise PlanError for the first reserved tag, or for a role that only servers would get."""
    servers = set(plan.server_names)
    if not servers and any(step.do == "rotate_key" for step in plan.steps):
        servers = plan.all_names  # see `Servers.configuration`
    checked: set[str] = set()
    for where, tags, names in _given_tags(plan):
        if ROLE in tags and (servers >= plan.all_names or not servers.isdisjoint(names)):
            server = min(servers.intersection(names) or servers)
            advice = (
                ""
                if plan.server_names
                else ". With rotate_key, all nodes are, unless you set servers = 1"
            )
            raise PlanError(
                f"{where}: only a client can have a role, and {server} is a server{advice}"
            )
        if tags and (text := json.dumps(tag_keys(tags))) not in checked:
            checked.add(text)
            try:
                load_client(text.encode(), ".json")
            except PlanError as error:
                raise PlanError(f"{where}: an agent refuses these tags: {error}") from None


def _given_tags(plan: Plan) -> Iterator[tuple[str, Mapping[str, str], list[str]]]:
    """Yield each place in the plan that sets tags, those tags, and the nodes that it names."""
    yield "settings.tags", plan.settings.get("tags", {}), []
    for number, step in enumerate(plan.steps):
        if step.do == "tags":
            yield f"{step_place(number, step.label)}.tags", step.tags, names_in(step.nodes)
