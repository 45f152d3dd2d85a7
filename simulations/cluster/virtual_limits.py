"""Refuse, before anything runs, a plan that virtual time cannot run."""

import json
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from gossip.errors import ConfigError
from simulations.campaign.faults import refuse_commands, refuse_selective_fires
from simulations.cluster.agent_tags import check_tags
from simulations.cluster.faults import check_datacenters
from simulations.plans.plan import PlanError
from simulations.plans.tuning import agent_keys
lazy from simulations.plans.plan import Plan
lazy from simulations.virtual_agent import config_from_flags

__all__ = ["check_virtual"]

_NOT_FOR_AGENTS: Final = {
    "disk_full": "the agents' files are on the real disk",
    "plaintext": "it sends from a real socket",
    "new_address": "an agent's machine keeps its address",
}
"""What whole agents can undergo only as processes, and why."""


def check_virtual(plan: Plan) -> None:
    """Raise PlanError, with the reason, for the first thing that virtual time does not support."""
    refuse_commands(plan)
    if not plan.datacenters:
        refuse_selective_fires(plan)
        return
    check_datacenters(plan)
    for number, step in enumerate(plan.steps):
        what = "new_address" if step.new_address else step.do
        if reason := _NOT_FOR_AGENTS.get(what):
            raise PlanError(
                f"steps[{number}]: with datacenters, {what} cannot run in virtual time, "
                f"because {reason}: use `gossip simulate cluster --plan FILE`"
            )
    check_tags(plan)
    _check_agent_settings(plan)


def _check_agent_settings(plan: Plan) -> None:
    """Let a server read the settings. It has rules of its own, beyond those of a plan."""
    with TemporaryDirectory(prefix="gossip-") as folder:
        file = Path(folder, "settings.json")
        tags = plan.tags_on(plan.server_names[0], plan.settings.get("tags", {}))
        file.write_text(json.dumps(agent_keys(plan.settings | {"tags": tags}, plan.wan_settings)))
        flags = ["-node=server", "-server", "-bind=127.0.0.1", f"-data-dir={folder}"]
        try:
            config_from_flags([*flags, f"-config-file={file}"])
        except ConfigError as error:
            why = str(error).replace(f"{file}: ", "")
            raise PlanError(f"an agent does not start with these settings: {why}") from None
