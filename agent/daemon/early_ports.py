"""Listens on the gossip ports while the agent loads.

Peers soon declare a member failed if its port refuses connections. A port that listens without
answering gets the full suspicion timeout, which leaves time for a restart on a busy machine.
"""

import socket
from contextlib import ExitStack, suppress

from gossip.system.sockets import BACKLOG, bound_socket
lazy from agent.config.schema import AgentConfig

__all__ = ["listen_early"]


def listen_early(config: AgentConfig) -> ExitStack:
    """Listen until the result is closed, which resets the waiting connections."""
    sockets = ExitStack()
    wan_port = config.ports.serf_wan if config.runs_wan else 0
    for ip, port in ((config.lan_bind, config.ports.serf_lan), (config.wan_bind, wan_port)):
        if port:
            with suppress(OSError):  # the pool reports the error when it binds
                sockets.enter_context(bound_socket(socket.SOCK_STREAM, ip, port)).listen(BACKLOG)
    return sockets
