"""Turn the agent's flags and an invitation into configuration files.

Values are written as they were typed, so an address template is still expanded at each start. The
agent's parser reads first the flags and then the planned files, and both must give the same result.
"""

import os
import re
from operator import attrgetter
from pathlib import Path
from typing import Any
lazy from collections.abc import Iterable, Iterator, Mapping

from agent.commands.keygen import new_key
from agent.commands.setup.address import (
    address_text,
    address_towards_seeds,
    check_leads_elsewhere,
    lasting_form,
    portable_form,
)
from agent.commands.setup.files import File
from agent.commands.setup.hcl_text import to_hcl
from agent.commands.support.base import CommandError
from agent.config.declaration import Kind
from agent.config.files import config_files
from agent.config.layers import Layers
from agent.config.parse import SECRET_FLAGS, parse
from agent.config.settings import DECLARED
from agent.flags import UsageError
from agent.secrets.in_flags import SecretFlags
from gossip.system.discovery.forms import Source
from gossip.system.paths import exists
from gossip.system.texts import decode_text
lazy from agent.commands.setup.invitation import Invitation
lazy from agent.config.schema import AgentConfig
lazy from agent.flags import ParsedFlags

__all__ = ["plan_settings", "settings_without_ci"]

_BY_FLAG = {setting.flag: setting for setting in DECLARED if setting.flag}
_DEFAULTS = {"expect-back": "10m", "rejoin": True}
"""A fleet's defaults, by flag. Without -rejoin, the first machine would be alone after a reboot."""
_REPORT_CHECKS = "report-checks.hcl"
"""A file of its own, so that a later run can add the setting without changing agent.hcl."""
_HEADER = "# Written by `gossip init`, which never replaces a file. You may edit it.\n"


def plan_settings(
    flags: ParsedFlags, invitation: Invitation | None, folder: Path, data_dir: Path
) -> tuple[list[File], AgentConfig]:
    """Return the files for `folder`, and their result together with the files already there.

    Raises:
        AgentConfigError: the agent would refuse a flag or a file.
        UsageError: a secret cannot be read, or a flag contradicts the invitation.
        CommandError: the machine has another key, or a flag would have no effect.
    """
    values = {"data-dir": str(data_dir)} | _given(flags)
    if invitation:
        _accept(invitation, values)
    # These names sort before agent.hcl, because flags override -hcl. Any such text may be secret.
    added = [
        File(folder / f"added-{number:02}.hcl", f"{text}\n", is_secret=True)
        for number, text in enumerate(flags.list("hcl"), 1)
    ]
    own = {"agent.hcl", *(_file_name(*item) for item in values.items() if item[0] != "encrypt")}
    own |= {file.path.name for file in added}
    if flags.text("ci"):
        own.add("ci.hcl")  # it may name a certificate that was deleted to renew it
    others = [path for path in _existing(folder) if path.name not in own]
    wanted = parse([*_arguments(values | {"config-file": others, "hcl": flags.list("hcl")})])

    earlier = _values_in((path for path in others if path.name < "agent.hcl"), added)
    written: dict[str, Any] = {f: v for f, v in _DEFAULTS.items() if _BY_FLAG[f].key not in earlier}
    stored_key = _values_in(others, added).get("encrypt", "")
    key = _choose_key(values.pop("encrypt", ""), stored_key, wanted.keyring_path("local"))
    written |= values if stored_key else values | {"encrypt": key}
    if invitation and invitation.receivers:
        urls = values.get("notify", [])
        invited = [one for one in invitation.receivers if one["url"] not in urls]
        entries = [*({"url": url} for url in urls), *invited]
        # Plain URLs are written as -notify writes them, so that the founder's file does not differ.
        are_plain = all(len(entry) == 1 for entry in entries)
        written["notify"] = [entry["url"] for entry in entries] if are_plain else entries
    files = [*_files(written, folder), *added]
    if invitation and folder / "join.hcl" not in others:  # a newer invitation has other seeds
        seeds = to_hcl({"retry_join": invitation.seeds})
        files.append(File(folder / "join.hcl", f"{_HEADER}\n# The invitation's members.\n{seeds}"))

    config = parse(_sources(others, files))
    _check_effect(values, wanted, config, folder)
    is_repeat = exists(folder / "agent.hcl") or exists(Path(config.data_dir, "node-id"))
    has_own_seeds = bool(values.keys() & {"retry-join", "join", "discover"})
    # An invitation has addresses that members announce. Any other seed may be named by an address
    # of a network that the pool does not use, so there the user must say that it counts.
    follows_seeds = flags.on("follow-seeds")
    if invitation and not is_repeat and not has_own_seeds:
        follows_seeds = True
        if "dir" not in flags.values:  # a folder may be meant for a container
            check_leads_elsewhere(invitation.seeds, config)
    has_address = _values_in(others, files).keys() & {"bind_addr", "serf_lan", "advertise_addr"}
    if has_address or not follows_seeds:
        return files, config
    # It comes before agent.hcl, so that the repeat of an interrupted run still writes it.
    files = [*_address_file(config, folder, may_move="dir" in flags.values), *files]
    return files, parse(_sources(others, files))


def _address_file(config: AgentConfig, folder: Path, *, may_move: bool) -> list[File]:
    """A file of its own, so that agent.hcl depends only on the flags. Its name sorts earlier."""
    address = address_towards_seeds(config)
    if not address or exists(folder / "address.hcl"):
        return []
    # A server's WAN pool may use the other network.
    key = "serf_lan" if config.server and ":" not in address else "bind_addr"
    form = portable_form(address, config) if may_move else lasting_form(address)
    return [File(folder / "address.hcl", f"{_HEADER}\n{address_text(key, form)}")]


def settings_without_ci(folder: Path) -> AgentConfig:
    """Read a folder without ci.hcl, which may name a certificate that was deleted to renew it."""
    if not exists(folder / "agent.hcl"):
        raise CommandError(f"{folder} has no agent.hcl yet, so add -datacenter or -invitation")
    return parse([f"-config-file={path}" for path in _existing(folder) if path.name != "ci.hcl"])


def _given(flags: ParsedFlags) -> dict[str, Any]:
    """The values of the agent's flags, with secrets read and paths made absolute."""
    secrets = SecretFlags(SECRET_FLAGS)
    secrets.fill_in(flags)
    if flags.errors:
        raise UsageError(flags.errors)
    values = {flag: value for flag, value in flags.values.items() if flag in _BY_FLAG}
    for flag, lines in secrets.further_lines.items():
        values[flag] += [line.text for line in lines]
    for flag, value in values.items():
        if _BY_FLAG[flag].value == "path":
            values[flag] = os.path.join(Path.cwd(), value)  # noqa: PTH118 - keeps a final slash
    return values


def _accept(invitation: Invitation, values: dict[str, Any]) -> None:
    if values.get("datacenter", invitation.datacenter).lower() != invitation.datacenter:
        problem = (
            f'flag -datacenter: the invitation is for "{invitation.datacenter}". A new site takes'
            " -encrypt-file instead, with the key that `gossip keyring -list` shows there;"
            " see docs/guide/datacenters.md"
        )
        raise UsageError([problem])
    if "encrypt" in values:
        raise UsageError(["flag -encrypt: excludes -invitation, which has the key"])
    values |= {"datacenter": invitation.datacenter, "encrypt": invitation.key}


def _choose_key(given: str, stored: str, keyring: Path | None) -> str:
    """Return this machine's key, or a first one. After a rotation, only the keyring has it."""
    known = []
    if keyring and exists(keyring):  # `read_keyring` would refuse the file of the service's user
        known += re.findall(r'"(.+?)"', keyring.read_text("ascii", "replace"))
    if stored:
        known.append(stored)
    if not known:
        return given or new_key()
    if given and given.strip() not in known:
        raise CommandError(
            "this machine has another gossip key, so nothing was written. Either the pools differ,"
            " or the key was rotated. To use the given key, stop the agent, remove encrypt.hcl,"
            f" join.hcl and {keyring or 'any keyring file'}, and run this again"
        )
    return str(known[0])


def _file_name(flag: str, value: object) -> str:
    """Each secret has a file of its own. The command of a seed may contain credentials."""
    if flag == "report-checks":
        return _REPORT_CHECKS
    setting = _BY_FLAG[flag]
    is_secret = setting.secret or ("join" in flag and Source.COMMAND.value in str(value))
    return f"{setting.key}.hcl" if is_secret else "agent.hcl"


def _files(values: Mapping[str, Any], folder: Path) -> list[File]:
    """Render the values, each under the first sentence of its help."""
    texts: dict[str, str] = {}
    blocks: dict[str, dict[str, Any]] = {}
    for flag, setting in _BY_FLAG.items():
        if (value := values.get(flag)) is None:
            continue
        block, _, key = setting.key.rpartition(".")
        if block:
            blocks.setdefault(block, {})[key] = value
            continue
        if setting.kind is Kind.MAP:
            value = dict(sorted(dict(pair.split(setting.separator, 1) for pair in value).items()))
        name = _file_name(flag, value)
        comment = re.split(r"[.:] |, as |\.$", setting.text)[0]
        texts[name] = f"{texts.get(name, _HEADER)}\n# {comment}.\n{to_hcl({key: value})}"
    if blocks:
        texts["agent.hcl"] += f"\n{to_hcl(blocks)}"
    public = ("agent.hcl", _REPORT_CHECKS)
    files = [File(folder / name, text, name not in public) for name, text in texts.items()]
    # The key comes first, so that an interruption leaves no agent that starts without one.
    return sorted(files, key=lambda file: not file.is_secret)


def _existing(folder: Path) -> list[Path]:
    return config_files(folder)[0] if exists(folder) else []


def _values_in(paths: Iterable[Path], files: Iterable[File]) -> dict[str, Any]:
    """What these files set, by key. `parse` reports their errors."""
    layers = Layers()
    for file in files:
        layers.add_text(file.text.encode(), "hcl", "flag -hcl")
    for path in paths:
        layers.add_file(path)
    return layers.values


def _sources(paths: Iterable[Path], files: Iterable[File]) -> list[str]:
    """Flags that make `parse` read existing and planned files in the order of their folder."""
    texts = {path: decode_text(path.read_bytes()) for path in paths}
    texts |= {file.path: file.text for file in files}
    return [f"-hcl={texts[path]}" for path in sorted(texts)]


def _arguments(values: Mapping[str, Any]) -> Iterator[str]:
    for flag, value in values.items():
        yield from (f"-{flag}={one}" for one in (value if isinstance(value, list) else [value]))


def _check_effect(
    flags: Iterable[str], wanted: AgentConfig, found: AgentConfig, folder: Path
) -> None:
    """Refuse a flag whose value the agent would not get from the files."""
    for flag in flags:
        key = _BY_FLAG[flag].key
        given, read = map(attrgetter(key), (wanted, found))
        is_kept = set(given) <= set(read) if isinstance(given, tuple) else given == read
        if not is_kept:
            why = f"another file in {folder} sets {key}"
            if key.startswith("ports.") and given == 0:
                why = "in a file, 0 disables the port"
            raise CommandError(f"flag -{flag}: {why}, so nothing was written")
