"""Read a plan's ``agent_config`` with the agent's own loader, and refuse what a plan must not set.

The file may be a copy of one from production. So `ALLOWED` names the keys that it may have, and a
new setting of the agent is refused until it is added there. What the scripts of handlers and checks
do is up to their author, as with a plan's commands.
"""

import re
from ipaddress import ip_address
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from urllib.parse import urlsplit
lazy from collections.abc import Iterator

from gossip.errors import ConfigError
from simulations.plans.steps import PlanError, suggestion
lazy from agent.config.files import FORMATS, MAX_FILE, DocumentError, read_document
lazy from agent.config.layers import ALL_KEYS
lazy from agent.config.parse import parse
lazy from agent.config.schema import AgentConfig

__all__ = ["ALLOWED", "copy_agent_config", "read_agent_config"]

ALLOWED: Final = (
    "event_handlers", "event_handler_timeout", "event_handler_send_stderr", "watches", "check",
    "checks", "service", "services", "enable_local_script_checks", "check_update_interval",
    "report_checks", "node_meta", "log_level",
)  # fmt: skip
_REASONS: Final = {
    r"(start|retry)_join(_wan)?|discover|mdns": "the agents could join a real pool",
    r"store(_.*)?": "the servers could write to a real store",
    r"notify": "simulated incidents would reach real people",
    r"node_name|node_id|datacenter": "the simulator names the nodes and their datacenters",
    r"(bind|advertise|client|rpc)(_.*)?|addresses|ports|interface|serf_[lw]an": (
        "the simulator chooses the addresses and ports"
    ),
    r"data_dir|snapshot_path|(log|pid|snapshot|tags|keyring)_file": (
        "the simulator gives each agent its own directory and files"
    ),
    r"tags|role": "use the plan's settings.tags, or a tags step",
    r"gossip_[lw]an|profile|reconnect_timeout": "use the plan's settings or wan_settings",
    r"encrypt(_key)?": "use the plan's encrypted = true",
    r"server|bootstrap(_expect)?": "use the plan's servers",
    r"enable_script_checks": "use enable_local_script_checks",
}
"""Why a key is refused, by a pattern of its name. This only improves the message."""


def read_agent_config(path: Path) -> bytes:
    """Return the file's content. Raise PlanError with a line for each mistake in it."""
    form = path.suffix.lower().removeprefix(".")
    try:
        with path.open("rb") as file:
            content = file.read(MAX_FILE + 1)
        document, _ = read_document(content, form if form in FORMATS else "")
    except (OSError, DocumentError) as error:
        raise PlanError(f"agent_config {path} cannot be read: {error}") from None
    mistakes = [_refusal(key.lower()) for key in document if key.lower() not in ALLOWED]
    if not mistakes:  # loading the value of a refused key could read files or run a command
        mistakes = _mistakes_in_values(content, path.suffix)
    if mistakes:
        raise PlanError("\n".join(f"agent_config {path}: {mistake}" for mistake in mistakes))
    return content


def copy_agent_config(path: Path, folder: Path) -> Path:
    """Write a checked copy into `folder`, so that an edit during the run reaches no agent."""
    copy = folder / f"+agent_config{path.suffix}"
    copy.touch(mode=0o600)
    copy.write_bytes(read_agent_config(path))
    return copy


def _refusal(key: str) -> str:
    for pattern, reason in _REASONS.items():
        if re.fullmatch(pattern, key):
            return f"remove {key}: {reason}"
    allowed = f"a plan's agents take only {', '.join(ALLOWED)}"
    if key in ALL_KEYS:
        return f"remove {key}: {allowed}"
    return f"{key!r} is unknown{suggestion(key, ALLOWED, allowed)}"


def _mistakes_in_values(content: bytes, suffix: str) -> list[str]:
    with TemporaryDirectory(prefix="gossip-") as folder:
        file = Path(folder, f"agent{suffix}")
        file.write_bytes(content)
        try:
            config = parse(
                ["-node=node", "-bind=127.0.0.1", f"-data-dir={folder}", f"-config-file={file}"]
            )
        except ConfigError as error:
            text = str(error).replace(f"file {file}: ", "")
            return text.replace("'enable_script_checks' or ", "").splitlines()  # it is refused
    return [
        f"{what} could reach production: its address must be localhost or a loopback address"
        for what, url in _targets(config)
        if not _is_loopback(url)
    ]


def _targets(config: AgentConfig) -> Iterator[tuple[str, str]]:
    """Yield each watch or check for which the agent itself connects somewhere, and the URL."""
    for number, watch in enumerate(config.watches):
        if url := getattr(watch.handler, "url", ""):
            yield f"watches[{number}]", url
    of_services = [check for service in config.services for check in service.checks]
    for check in (*config.checks, *of_services):
        urls = {"http": check.url, "tcp": f"//{check.tcp}", "grpc": f"//{check.target}"}
        if check.kind in urls:
            yield f"the check {check.id or check.name!r}", urls[check.kind]


def _is_loopback(url: str) -> bool:
    try:
        host = urlsplit(url).hostname or ""
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False
