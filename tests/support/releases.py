"""The commands of another release."""


def gossip_command(agent_command):
    """Return a release's ``gossip``, given the command that starts its agent.

    The last word is the subcommand of an installed program, but the module for a launcher.
    """
    is_installed = len(agent_command) == 2
    return agent_command[:-1] if is_installed else agent_command
