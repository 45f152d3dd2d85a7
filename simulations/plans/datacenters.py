"""The table ``datacenters`` of a plan, and the checks of the steps that concern it.

A node's name says where it is: ``east-000``, ``east-001`` and so on are in ``east``. The first
node of each datacenter is its server, and the servers form the WAN pool.

``dc:east`` includes stopped nodes in ``restart``, in faults of the network or a disk, in ``failed``
and ``left``, and in the ``to`` of ``force_leave``. Elsewhere it selects the running ones. A node
that joins shares the network faults that selected its datacenter. ``ask``, and the ``to`` of
``join`` and ``force_leave``, work within a datacenter. ``encrypted`` and ``rotate_key`` cover all
pools.
"""

import re
from typing import Final
lazy from collections.abc import Collection, Mapping

from simulations.plans.steps import (
    WAN,
    PlanError,
    check_type,
    datacenter_of,
    datacenters_in,
    key_hint,
    names_in,
    suggestion,
)
lazy from simulations.plans.steps import Step

__all__ = ["check_known", "check_pools", "check_table", "node_names", "server_of"]

MAX_NAME = 32
"""The name is part of host names, and of the path of each agent's Unix socket."""
_NAME: Final = re.compile(rf"[a-z0-9][a-z0-9_-]{{0,{MAX_NAME - 1}}}")
_EXAMPLE: Final = "datacenters = { east = 3, west = 3 }"


def node_names(datacenters: Mapping[str, int]) -> list[str]:
    """Return the names of the initial nodes, one datacenter after the other."""
    return [f"{name}-{number:03}" for name, size in datacenters.items() for number in range(size)]


def server_of(datacenter: str) -> str:
    """Return the name of a datacenter's server."""
    return f"{datacenter}-000"


def check_table(datacenters: object) -> None:
    """Reject a table that is empty, or has an invalid name or size."""
    if not isinstance(datacenters, dict) or not datacenters:
        raise PlanError(f"datacenters must be a table of at least one name and size: {_EXAMPLE}")
    for name, size in datacenters.items():
        if _NAME.fullmatch(name.lower()) and name != name.lower():
            raise PlanError(f"datacenters: write {name!r} in lower case, as agents report it")
        if not _NAME.fullmatch(name):
            raise PlanError(
                f"datacenters: {name!r} must be 1 to {MAX_NAME} letters, digits, - or _, "
                "and begin with a letter or digit"
            )
        check_type(size, int, f"datacenters.{name}", f"a size such as 3{key_hint(name, ())}")
        if size < 1:
            raise PlanError(f"datacenters.{name} is {size}, but a datacenter needs at least 1 node")


def check_known(name: str, datacenters: Collection[str], where: str) -> None:
    """Reject the name of a datacenter that the plan lacks."""
    if not datacenters:
        raise PlanError(f"{where} names a datacenter, but the plan has none; write {_EXAMPLE}")
    if name not in datacenters:
        hint = suggestion(name, datacenters, f"the plan has {', '.join(datacenters)}")
        raise PlanError(f"{where}: the datacenter {name!r} is unknown{hint}")


def check_pools(step: Step, datacenters: Collection[str], where: str) -> None:
    """Reject a step that is certain to need a node in a pool that it does not belong to."""
    if step.datacenter:
        check_known(step.datacenter, datacenters, f"{where}.datacenter")
    if step.pool == WAN:
        _check_wan(step, datacenters, where)
    elif datacenters and step.do == "join":
        _check_join(step, datacenters, where)
    elif datacenters and step.do == "force_leave":
        _check_same_pool(step, "to", where, "a node can remove only members of its datacenter")
    elif datacenters and step.do == "expect":
        for key in ("alive", "failed", "left"):
            _check_same_pool(step, key, where, 'servers see each other with pool = "wan"')


def _check_wan(step: Step, datacenters: Collection[str], where: str) -> None:
    if not datacenters:
        raise PlanError(f'{where}: pool = "wan" needs {_EXAMPLE}')
    servers = [server_of(name) for name in datacenters]
    for key in ("nodes", "alive", "failed", "left"):
        for name in names_in(getattr(step, key)):
            if name not in servers:
                raise PlanError(
                    f"{where}.{key}: {name} is not in the WAN pool, "
                    f"which has only the servers: {', '.join(servers)}"
                )


def _check_join(step: Step, datacenters: Collection[str], where: str) -> None:
    for name in step.names():
        own = datacenter_of(name)
        if own not in datacenters or not name.removeprefix(f"{own}-").isdecimal():
            raise PlanError(
                f"{where}.nodes {name!r} must be a datacenter's name and a number, "
                f"such as {next(iter(datacenters))}-100"
            )
    _check_same_pool(step, "to", where, "a node can join only members of its datacenter")


def _check_same_pool(step: Step, key: str, where: str, advice: str) -> None:
    own = _named_datacenters(step.nodes)
    if own and (others := _named_datacenters(getattr(step, key)) - own):
        raise PlanError(
            f"{where}.{key} selects in {min(others)}, but nodes = {step.nodes!r} does not; {advice}"
        )


def _named_datacenters(selector: str) -> set[str]:
    """Return the datacenters of a selector. Empty if only the run can tell."""
    return {*datacenters_in(selector), *map(datacenter_of, names_in(selector))}
