"""The commands of another release, and what its users may have configured."""

FULL_TAG = "x" * 375
"""The longest value of the tag ``a`` with which a client of 0.9.9 starts in ``dc1``."""


def gossip_command(agent_command):
    """Return a release's ``gossip``, given the command that starts its agent.

    The last word is the subcommand of an installed program, but the module for a launcher.
    """
    is_installed = len(agent_command) == 2
    return agent_command[:-1] if is_installed else agent_command
