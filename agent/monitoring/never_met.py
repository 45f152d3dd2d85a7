"""What an agent that has never met a member says of a deployment, and who has called it.

The warning does not change a command's exit status, and a ``-dev`` agent omits it.
"""

import time

lazy from agent.agent import Agent
lazy from agent.pools.pool import Pool

__all__ = ["deployment_warning", "recent_callers"]

CALLER_SHOWN = 300.0
"""Seconds for which a caller that could not be decrypted is named."""


def recent_callers(pool: Pool) -> list[str]:
    """Return the addresses whose recent messages could not be decrypted."""
    return pool.cluster.internals.undecryptable_callers(time.monotonic() - CALLER_SHOWN)


def deployment_warning(agent: Agent) -> str:
    """Return a warning if the agent has never met a member, as on a rebuilt first machine.

    A deployment succeeds there, and reaches nobody else. An agent that is still joining says that.
    """
    if agent.config.dev or agent.seeds.is_joining:
        return ""
    if not all(pool.seeds.has_never_met for pool in agent.pools):
        return ""
    warning = "This agent has never met another member, so this covers only its own machine."
    if recent_callers(agent.lan):
        warning += " It gets messages that it cannot decrypt, so its pool may have another key."
    return f"{warning} If there are other machines, see `gossip top`."
