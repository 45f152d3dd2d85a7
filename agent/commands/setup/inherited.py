"""What a new pool would take over from settings that are already there, as on a cloned image."""

from pathlib import Path
from typing import Any
lazy from collections.abc import Iterator, Sequence

from agent.commands.setup.files import missing_files
from agent.commands.support.base import CommandError
from agent.config.files import config_files
from agent.config.layers import Layers
from agent.config.settings import DECLARED
from gossip.system.paths import exists, matching, may_exist
lazy from agent.commands.setup.files import File
lazy from agent.config.schema import AgentConfig

__all__ = ["inherited_warnings", "missing_for_pool"]

_SECRETS = {one.key for one in DECLARED if one.secret} - {"services", "checks", "watches"}
"""The settings that are credentials. The other three only may contain some."""
_BY_NAME = {
    "join.hcl": "seeds",
    "retry_join.hcl": "a command for seeds",
    "start_join.hcl": "a command for seeds",
    "address.hcl": "this machine's address",
    "ci/ci.token": "the token for CI",
    "ci/agent-key.pem": "the TLS key",
}


def missing_for_pool(files: Sequence[File], config: AgentConfig, folder: Path) -> list[File]:
    """Like `missing_files`, but for another pool's folder, advise removing its secrets too."""
    try:
        return missing_files(files)
    except CommandError as error:
        former = str(_settings(folder / "agent.hcl").get("datacenter", "")).lower()
        if former in {"", config.datacenter}:
            raise
        paths = " ".join(map(str, [folder / "agent.hcl", *_contents(config, folder)]))
        raise CommandError(
            f'{error}\nThese settings belong to the pool "{former}". So that "{config.datacenter}"'
            f" gets none of its secrets, remove all of these, and any ci/ca.pem: {paths}"
        ) from None


def inherited_warnings(
    files: Sequence[File], config: AgentConfig, folder: Path, *, has_key: bool
) -> Iterator[str]:
    """Name each secret that a first run keeps although its command did not give it."""
    if exists(folder / "agent.hcl") or exists(Path(config.data_dir, "owner")):
        return  # the pool is not new here; a change of its name is refused elsewhere
    given = {file.path for file in files if folder == file.path.parent}
    for path, content in _contents(config, folder).items():
        if path not in given and not (has_key and content == "encrypt"):
            yield (
                f'Kept {path} ({content}), which was here before "{config.datacenter}". If it is'
                " from another pool or machine, stop the agent, remove this file and"
                f" {config.data_dir}, and run this again"
            )


def _contents(config: AgentConfig, folder: Path) -> dict[Path, str]:
    """The existing files that belong to one pool, and what each has."""
    found = {}
    for path in config_files(folder)[0] if exists(folder) else []:
        if keys := sorted(
            key for key, value in _settings(path).items() if value and key in _SECRETS
        ):
            found[path] = ", ".join(keys)
    found |= {folder / name: content for name, content in _BY_NAME.items()}
    found |= dict.fromkeys(matching(folder, "check-http-*.hcl"), "the URL of a check")
    if keyring := config.keyring_path("local"):
        found[keyring] = "gossip keys"
    return {path: content for path, content in found.items() if may_exist(path)}


def _settings(path: Path) -> dict[str, Any]:
    layers = Layers()
    if exists(path):
        layers.add_file(path)
    return layers.values
