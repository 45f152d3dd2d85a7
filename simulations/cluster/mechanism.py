"""Choose what applies a plan's faults: network namespaces, or else the agents' own sockets.

Own sockets stop only the traffic between our agents, and only all of it. Any other fault would
seem to be applied, and let a plan pass that must fail. So the lists below name what is allowed, and
a new action, field or kind of chaos is refused until it is added there.

With own sockets, the count of dropped packets leaves out TCP's retransmissions. A paused agent
updates its connections only when it resumes. The requests that a killed agent had sent across a cut
never arrive. A refusal has status 2, or 1 if namespaces are allowed but a part that configures them
is missing.
"""

import errno
import os
from typing import Final

from simulations.cluster.faults import needs_machines, needs_mounts, needs_relay
from simulations.cluster.network.machines import TUN, Router
from simulations.cluster.network.trial import namespace_error
from simulations.cluster.virtual_limits import check_virtual
from simulations.local.mounts import private_mounts
from simulations.local.remedies import remedy_for_device, remedy_for_namespaces
from simulations.local.walls import system_obstacle
from simulations.plans.plan import PlanError
lazy from simulations.plans.plan import Plan, Step

__all__ = ["beyond_own_sockets", "router_for"]

_COMMON_FIELDS: Final = ("at", "do", "label", "when", "nodes", "allow_no_packets")
_FIELDS_ON_OWN_SOCKETS: Final = {
    "partition": ("to", "seconds"),
    "cut": ("to", "seconds", "udp_only"),
    "heal": (),
    # The rest does not concern the network.
    "join": ("to",),
    "leave": ("timeout",),
    "force_leave": ("to", "prune"),
    "kill": (),
    "restart": ("with_memory",),
    "pause": ("seconds",),
    "disk_damage": (),
    "fire": ("name", "payload", "count", "datacenter", "where", "retain"),
    "ask": ("name", "payload"),
    "tags": ("tags",),
    "rotate_key": (),
    "expect": ("within", "throughout", "alive", "failed", "left", "event", "payload", "pool"),
}
_CHAOS_ON_OWN_SOCKETS: Final = ("partition", "border", "cut", "kill", "restart", "pause")


def router_for(plan: Plan) -> Router | None:
    """Move this process into namespaces if the plan needs them. Call this before starting threads.

    Return None if the plan needs none, or if they cannot be had and own sockets will do.

    Raises:
        PlanError: the system forbids what the plan needs. The message names the command that helps.
        OSError: with such a message, if it allows namespaces, but lacks a part that configures them.
    """
    if not (needed := needs_machines(plan)):
        return None
    if needs_relay(plan) and not os.access(TUN, os.R_OK | os.W_OK):
        remedy = remedy_for_device(TUN, "tun")
        raise PlanError(f"{needs_relay(plan)} needs {TUN}: {remedy}{_offer_of_run(plan)}")
    if error := namespace_error():
        if beyond := beyond_own_sockets(plan):
            raise _refusal(plan, beyond, error)
        if obstacle := system_obstacle():
            raise _refusal(plan, f"{obstacle}, so {needed}", error)
        return None
    try:
        router = Router.create()
    except OSError as late:  # unlike the child that tried, this process may have threads
        raise _refusal(plan, needed, late) from None
    if needs_mounts(plan):
        private_mounts()
    return router


def _refusal(plan: Plan, what: str, error: OSError) -> PlanError | OSError:
    text = f"{what} needs network namespaces: {remedy_for_namespaces(error)}{_offer_of_run(plan)}"
    # A missing part gives status 1, because scripts take the 2 of a PlanError as "skip".
    lacks_part = error.filename in {"ip", "nftables"} or error.errno == errno.EROFS
    return OSError(text) if lacks_part else PlanError(text)


def _offer_of_run(plan: Plan) -> str:
    """Return a further line for a refusal, or an empty string if ``run`` would refuse the plan too."""
    try:
        check_virtual(plan)
    except PlanError:
        return ""
    return (
        "\nOr use `gossip simulate run`, which runs this plan in virtual time without privileges."
    )


def beyond_own_sockets(plan: Plan) -> str:
    """Return the part of a plan that the agents' own sockets cannot simulate, or "" if none.

    Call it only for a plan that `needs_machines`. The text, such as "steps[3]: disk_full", begins
    the message that refuses the plan on a system without namespaces.

    ``network = "isolated"`` is accepted: only programs and commands could tell the difference, and
    every plan that ``[chaos]`` draws with faults of the network has that key.
    """
    for number, step in enumerate(plan.steps):
        if not _is_refused_beside_cuts(step) and (what := _not_allowed(step)):
            return f"steps[{number}]: {what}"
    for kind in plan.chaos.faults if plan.chaos else ():
        if kind not in _CHAOS_ON_OWN_SOCKETS:
            return f"chaos.faults: {kind}"
    needed = needs_machines(plan)
    if plan.has_commands:
        return f"{needed} in a plan with programs or commands"
    if plan.servers > 1:  # their etcd would not be cut
        return f"{needed} in a plan with several servers"
    if any(step.do == "plaintext" for step in plan.steps):
        return f"{needed} in a plan with plaintext"
    return ""


def _is_refused_beside_cuts(step: Step) -> bool:
    """Return True if the step needs namespaces only in a plan that also has a network fault.

    These are the steps that use a command or a program, and ``plaintext``. A command or program
    needs no namespaces by itself, but it does beside a fault of the network, because own sockets
    cut only the traffic between our agents. So `beyond_own_sockets` skips these steps when it looks
    for a step to blame, and names the combination afterwards: "steps[2]: cut in a plan with
    programs or commands".
    """
    return bool(step.uses_command or step.program) or step.do == "plaintext"


def _not_allowed(step: Step) -> str:
    if step.do not in _FIELDS_ON_OWN_SOCKETS:
        return step.do
    if step.kills_machine:
        return f"{step.do} of a machine"
    allowed = (*_COMMON_FIELDS, *_FIELDS_ON_OWN_SOCKETS[step.do])
    return next((f"{step.do} with {key}" for key in step.to_dict() if key not in allowed), "")
