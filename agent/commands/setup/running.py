"""Finds the agent of a configuration folder, and waits for it.

The caller's ``CONSUL_HTTP_*`` variables are ignored, because they may name an agent of another pool.
"""

import time
from contextlib import chdir
from pathlib import Path
from typing import Any

from agent.commands.setup.service import CONFIG_DIR, DATA_DIR
from agent.commands.support.base import CommandError
from agent.commands.support.client import ApiError, Client
from agent.commands.support.requests import heading
from agent.config.addresses import UNIX
from agent.config.parse import parse
from agent.config.schema import AgentConfigError
from agent.daemon import handler_socket
from gossip.system.paths import may_exist
from gossip.wire.address import join_host_port
lazy from agent.config.schema import AgentConfig

__all__ = [
    "await_agent",
    "client_for",
    "describe_agent",
    "https_problem",
    "read_config",
    "socket_address",
]

JOIN_TIMEOUT = 45.0
"""Seconds for the agent to answer and to join. They cover one retry at the default interval."""
POLL_INTERVAL = 0.2
ANSWER_TIMEOUT = 10.0
_NO_HTTPS = "HTTPS is not served"
_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104 - nothing is bound here


def read_config(folder: Path) -> AgentConfig:
    """Read a folder as its agent does, or raise `CommandError`."""
    try:
        if folder != CONFIG_DIR:
            return parse([f"-config-dir={folder}"])
        # The unit sets the data directory, and relative paths start there.
        with chdir(DATA_DIR if may_exist(DATA_DIR) else "/"):
            return parse([f"-config-dir={folder}", f"-data-dir={DATA_DIR}"])
    except PermissionError:
        raise CommandError(f"this user may not open {DATA_DIR}; use sudo") from None
    except AgentConfigError as error:
        raise CommandError(f"cannot use the settings in {folder}:\n{error}") from None


def socket_address(config: AgentConfig) -> str:
    """Return the address of the socket in the data directory, or raise `CommandError`."""
    path = Path(config.data_dir).absolute() / handler_socket.NAME
    if len(bytes(path)) > handler_socket.MAX_PATH:  # the agent would choose a random one
        raise CommandError(
            f"the agent's socket {path} would be longer than {handler_socket.MAX_PATH} bytes;"
            " use a folder with a shorter path"
        )
    return f"{UNIX}{path}"


def client_for(config: AgentConfig) -> Client:
    """Return a client of the agent with these settings."""
    if not (config.http_config.trusts_local_tcp and config.http_binds):
        address = socket_address(config)
    elif not (address := config.http_binds[0]).startswith(UNIX):
        address = join_host_port(_LOOPBACK.get(address, address), config.ports.http)
    return Client(address, config.acl_agent_master_token or config.acl_agent_token)


def describe_agent(client: Client, config: AgentConfig) -> dict[str, Any]:
    """Return the ``Config`` of ``/v1/agent/self``.

    Raises:
        ApiError: the agent does not answer, or another one has its port.
    """
    answer = client.get("/v1/agent/self", timeout=ANSWER_TIMEOUT).json()
    try:
        own_id = config.node_id or Path(config.data_dir, "node-id").read_text("ascii", "replace")
    except FileNotFoundError:  # it has never started
        own_id = ""
    except OSError as error:
        raise ApiError(f"cannot read {error.filename}: {error.strerror}") from None
    match answer:
        case {"Config": {"NodeID": node_id} as found} if node_id == own_id.strip().lower():
            return dict(found)
    raise ApiError(f"{client.address} answers, but is not the agent of {config.data_dir}")


def https_problem(config: AgentConfig) -> str:
    """Return why the running agent serves no HTTPS, or "" if it does. Raise `CommandError`."""
    with heading("The agent does not answer"):
        own = client_for(config).get("/v1/agent/self", timeout=ANSWER_TIMEOUT).json()
    if own["Config"]["Ports"]["HTTPS"] > 0:
        return ""
    reason = own["Stats"]["agent"]["warnings"].partition(f"{_NO_HTTPS}: ")[2]
    return f"{_NO_HTTPS}: {reason or 'the agent started without ports.https'}"


def await_agent(config: AgentConfig, *, must_join: bool) -> int:
    """Wait until the agent answers, and return how many live members it sees, itself included.

    Raises:
        CommandError: it does not answer in time, or it `must_join` and stays alone.
    """
    client, deadline = client_for(config), time.monotonic() + JOIN_TIMEOUT
    while True:
        try:
            describe_agent(client, config)
            overview = client.get("/v1/agent/overview", timeout=ANSWER_TIMEOUT).json()
        except ApiError as error:
            problem = f"The agent does not answer: {error}"
        else:
            if (alive := int(overview["Counts"]["alive"])) > 1 or not must_join:
                return alive
            problem = f"The agent runs, but has not joined. {overview['Reason']} {overview['Next']}"
        if time.monotonic() >= deadline:
            if "could decrypt" in problem:
                problem += (
                    " A key rotation ends all earlier invitations. To use a new one, first stop the"
                    f" agent, and remove {CONFIG_DIR}/encrypt.hcl, {CONFIG_DIR}/join.hcl"
                    f" and {config.keyring_path('local') or 'any keyring file'}."
                )
            raise CommandError(problem)
        time.sleep(POLL_INTERVAL)
