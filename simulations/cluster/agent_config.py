"""Read a plan's ``agent_config`` with the agent's own loader, and refuse what a plan must not set.

The file may be a copy of one from production. So `ALLOWED` names the keys that it may have, and a
new setting of the agent is refused until it is added there. What the scripts of handlers and checks
do is up to their author, as with a plan's commands.
"""

import re
from ipaddress import ip_address
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final
from urllib.parse import urlsplit
lazy from collections.abc import Iterable, Iterator

from gossip.errors import ConfigError
from simulations.plans.steps import PlanError, step_place, suggestion
lazy from agent.config.files import FORMATS, MAX_FILE, DocumentError, read_document
lazy from agent.config.layers import ALL_KEYS
lazy from agent.config.parse import parse
lazy from agent.config.schema import AgentConfig
lazy from simulations.plans.plan import Plan

__all__ = ["ALLOWED", "check_agent_config", "copy_agent_config", "load_client"]

MAX_MISTAKES = 50
_WITHOUT_SERVERS: Final = ("event", "members", "query")
"""The types of watches that an agent answers by itself."""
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


def check_agent_config(plan: Plan, path: Path) -> None:
    """Raise PlanError with a line for each mistake in the file, or for what cannot run in the plan."""
    _, config = _read(path)
    _refuse(path, _idle_watches(plan, config))
    for number, step in enumerate(plan.steps):
        if step.when and step.when.handler and not _handles(config, step.when.handler):
            raise PlanError(
                f"{step_place(number, step.label)}.when.handler {step.when.handler!r}: no handler or "
                f"watch in {path} takes that event. Write the event's name alone, such as "
                '"deploy" or "member-failed"'
            )


def copy_agent_config(path: Path, folder: Path) -> Path:
    """Write a checked copy into `folder`, so that an edit during the run reaches no agent."""
    copy = folder / f"+agent_config{path.suffix}"
    copy.touch(mode=0o600)
    copy.write_bytes(_read(path)[0])
    return copy


def load_client(content: bytes, suffix: str) -> AgentConfig:
    """Load a file of this content for a client. Raise PlanError with the agent's own complaint."""
    with TemporaryDirectory(prefix="gossip-") as folder:
        file = Path(folder, f"agent{suffix}")
        file.write_bytes(content)
        try:
            return parse(
                ["-node=node", "-bind=127.0.0.1", f"-data-dir={folder}", f"-config-file={file}"]
            )
        except ConfigError as error:
            raise PlanError(str(error).replace(f"file {file}: ", "")) from None


def _read(path: Path) -> tuple[bytes, AgentConfig]:
    form = path.suffix.lower().removeprefix(".")
    try:
        with path.open("rb") as file:
            content = file.read(MAX_FILE + 1)
        document, _ = read_document(content, form if form in FORMATS else "")
    except (OSError, DocumentError) as error:
        raise PlanError(f"agent_config {path} cannot be read: {error}") from None
    # First, because loading the value of a refused key could read files or run a command.
    _refuse(path, (_refusal(key.lower()) for key in document if key.lower() not in ALLOWED))
    try:
        config = load_client(content, path.suffix)
    except PlanError as error:
        text = str(error).replace("'enable_script_checks' or ", "")  # that key is refused
        raise _error(path, text.splitlines()) from None
    reason = "could reach production: its address must be localhost or a loopback address"
    _refuse(path, (f"{what} {reason}" for what, url in _targets(config) if not _is_loopback(url)))
    return content, config


def _refuse(path: Path, mistakes: Iterable[str]) -> None:
    if first := list(islice(mistakes, MAX_MISTAKES + 1)):
        raise _error(path, first)


def _error(path: Path, mistakes: list[str]) -> PlanError:
    more = ["it has more mistakes than these"] * (len(mistakes) > MAX_MISTAKES)
    lines = [*mistakes[:MAX_MISTAKES], *more]
    return PlanError("\n".join(f"agent_config {path}: {line}" for line in lines))


def _idle_watches(plan: Plan, config: AgentConfig) -> Iterator[str]:
    """Yield a mistake for each watch that needs a server or a datacenter which the plan lacks."""
    datacenters = list(plan.datacenters) or [config.datacenter]
    for number, watch in enumerate(config.watches):
        if watch.kind in _WITHOUT_SERVERS:
            continue
        wanted = dict(watch.query).get("dc", datacenters[0])
        if not plan.server_names:
            yield (
                f"watches[{number}] would never run: the type {watch.kind!r} needs a server. "
                "Add servers = 1 to the plan"
            )
        elif wanted not in datacenters:
            yield (
                f"watches[{number}] would never run: it asks the datacenter {wanted!r}, and the plan "
                f"has only {', '.join(datacenters)}. "
                "Remove its datacenter, or add that to the plan's datacenters"
            )


def _handles(config: AgentConfig, event: str) -> bool:
    """Whether some handler or watch takes a user event, query or member event of this name."""
    for watch in config.all_watches:
        if watch.kind == "event" and dict(watch.query).get("name", "") in {"", event}:
            return True
        kinds = ("user", event), ("query", event), (event, "")
        if any(one.takes(kind, name) for one in watch.filters for kind, name in kinds):
            return True
    return False


def _refusal(key: str) -> str:
    for pattern, reason in _REASONS.items():
        if re.fullmatch(pattern, key):
            return f"remove {key}: {reason}"
    allowed = f"a plan's agents take only {', '.join(ALLOWED)}"
    if key in ALL_KEYS:
        return f"remove {key}: {allowed}"
    return f"{key!r} is unknown{suggestion(key, ALLOWED, allowed)}"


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
