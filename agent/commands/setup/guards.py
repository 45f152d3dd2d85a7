"""The files of ``gossip init -check`` and ``-root-only``.

Each has a file of its own, so that a later run can add one without changing another.
"""

import re
from collections import Counter
from urllib.parse import urlsplit
lazy from collections.abc import Iterator, Sequence
lazy from pathlib import Path

from agent.commands.setup.files import File, is_in_place
from agent.commands.setup.hcl_text import to_hcl
from agent.commands.setup.running import socket_address
from agent.commands.setup.service import CONFIG_DIR, timers_of, unit_name
from agent.commands.support.base import CommandError
from agent.config.files import config_files
from agent.config.parse import parse
from agent.model.watches import is_url
from gossip.system.paths import exists
from gossip.system.texts import decode_text
lazy from agent.config.schema import AgentConfig
lazy from agent.flags import ParsedFlags

__all__ = [
    "checked_units",
    "gate_warnings",
    "older_check_warnings",
    "plan_guards",
    "timer_warnings",
]

INTERVAL = "5s"
MAX_NAME = 200
"""Characters of a check's name, which must fit into the name of a file."""
_IS_ACTIVE = 'systemctl is-active "$1" || exit 2'
"""Any status above 1 is critical. A failing systemctl exits with 1, which is only a warning."""
_RESTART_COUNTS_FOR = 10
"""Seconds. They are two intervals, so that no restart falls between two runs of the check."""
_IS_STEADY = "; ".join(
    (
        _IS_ACTIVE,
        # Only services have this count. A requested restart sets it to 0.
        'count=$(systemctl show --value -p NRestarts "$1") || exit 2',
        "case $count in ''|0) exit 0;; esac",
        # --timestamp=unix would need systemd 251.
        'since=$(TZ=UTC0 systemctl show --value -p ActiveEnterTimestamp "$1") || exit 2',
        'age=$(($(date +%s) - $(date +%s -d "$since")))',
        # The age is negative if the clock was set back since then.
        f"if [ $age -lt 0 ] || [ $age -gt {_RESTART_COUNTS_FOR} ]; then exit 0; fi",
        'echo "but systemd restarted it $age s ago (restarts by systemd: $count)"',
        "exit 2",
    )
)
"""A unit that crashes in a loop is active nearly all the time. 0.7.0 wrote only `_IS_ACTIVE`."""
_NEITHER = (
    "flag -check: takes a unit, like web.service, or a URL, like http://127.0.0.1:8080/health"
)
"""It does not quote the value, which may be a mistyped URL with a secret."""


def plan_guards(
    flags: ParsedFlags, planned: Sequence[File], config: AgentConfig, folder: Path
) -> tuple[list[File], AgentConfig]:
    """Return the files, and the settings once they are added to `planned`, which gives `config`.

    Raises:
        AgentConfigError: the agent would refuse these files beside the others.
        CommandError: a value cannot be used, or the settings contradict a flag.
    """
    checks = flags.list("check")
    files = [
        _older_check(unit, folder) or _unit_check(unit, folder) for unit in checked_units(checks)
    ]
    files += _url_checks([text for text in checks if is_url(text)], folder)
    if flags.on("root-only"):
        files.append(_root_only(config, folder))
    if not files:
        return [], config
    existing = config_files(folder)[0] if exists(folder) else []
    if flags.text("ci"):  # it may name a certificate that was deleted to renew it
        existing = [path for path in existing if path.name != "ci.hcl"]
    texts = {path: decode_text(path.read_bytes()) for path in existing}
    texts |= {file.path: file.text for file in (*planned, *files)}
    return files, parse([f"-hcl={texts[path]}" for path in sorted(texts)])


def checked_units(checks: Sequence[str]) -> list[str]:
    """Return the full names of the units among the values of -check, or raise `CommandError`."""
    names = [text for text in checks if not is_url(text)]
    if any(len(name) > MAX_NAME or re.search(r":\d+$", name) for name in names):  # host:port
        raise CommandError(_NEITHER)
    try:
        return sorted(set(map(unit_name, names)))
    except CommandError:
        raise CommandError(_NEITHER) from None


def gate_warnings(config: AgentConfig) -> Iterator[str]:
    """Say what ``-healthy`` cannot see with these settings."""
    if config.server and not (config.event_handlers or config.watches):
        return  # it deploys nothing
    checks = [*config.checks, *(check for one in config.services for check in one.checks)]
    if all(check.alert_only for check in checks):  # also if there are none
        lack = "only checks with alert_only" if checks else "no check"
        yield (
            f"these settings have {lack}, so a deployment's -healthy sees only that the agent"
            " runs, and passes an application that has crashed; add -check=UNIT or -check=URL"
        )


def timer_warnings(checks: Sequence[str]) -> Iterator[str]:
    """Warn of units that are probably jobs, which are inactive when all is well. Asks systemd."""
    for unit in checked_units(checks):
        if timers := timers_of(unit):
            yield (
                f"flag -check: {timers[0]} starts {unit}. If that is a job, its check is critical"
                " between its runs, and stops every rollout. Then drop the flag, remove"
                f" {_unit_check(unit, CONFIG_DIR).path}, and let the job update a check that has a"
                " ttl and alert_only = true"
            )


def older_check_warnings(checks: Sequence[str], folder: Path) -> Iterator[str]:
    """Say how to replace the checks of units that 0.7.0 has written."""
    for unit in checked_units(checks):
        if kept := _older_check(unit, folder):
            yield (
                f"{kept.path} is kept, although it passes a unit that crashes in a loop. For the"
                " better check, remove it, run this again, and run `gossip reload`"
            )


def _older_check(unit: str, folder: Path) -> File | None:
    """Return the check that 0.7.0 wrote, if the folder has it."""
    file = _unit_check(unit, folder, _IS_ACTIVE)
    return file if is_in_place(file) else None


def _unit_check(unit: str, folder: Path, script: str = _IS_STEADY) -> File:
    check = {"name": unit, "args": ["/bin/sh", "-c", script, "sh", unit], "interval": INTERVAL}
    comment = "Critical unless the unit is active"
    if script == _IS_STEADY:
        comment += f", and for {_RESTART_COUNTS_FOR} s after systemd has restarted it by itself"
    text = (
        f"# {comment}.\n{to_hcl({'checks': [check]})}\n"
        "# Only files may define a check that runs a program. Clients of the HTTP API may not.\n"
        f"{to_hcl({'enable_local_script_checks': True})}"
    )
    return File(folder / f"check-{unit}.hcl", text)


def _url_checks(urls: Sequence[str], folder: Path) -> Iterator[File]:
    """Name each check after its host and port, since any other part of a URL may be secret."""
    seen: Counter[str] = Counter()
    for url in dict.fromkeys(urls):
        parts = urlsplit(url)
        place = f"{parts.scheme}-{parts.hostname}{f'-{parts.port}' if parts.port else ''}"
        name = re.sub(r"[^a-z0-9.-]", "-", place)[:MAX_NAME]
        seen[name] += 1
        if seen[name] > 1:
            name += f"_{seen[name]}"
        check = {"name": name, "http": url, "interval": INTERVAL}
        text = "# Passes while the URL leads to a status of 2xx. 429 is a warning.\n" + to_hcl(
            {"checks": [check]}
        )
        yield File(folder / f"check-{name}.hcl", text, is_secret=True)


def _root_only(config: AgentConfig, folder: Path) -> File:
    if config.acl_datacenter or config.http_config.trust_local:
        raise CommandError(
            "flag -root-only: cannot be combined with ACLs, or with trust_local = true"
        )
    socket_address(config)  # refuses a folder in which root could not find the socket
    return File(
        folder / "root-only.hcl",
        "# Every client needs a token. Root and handlers use http.sock in the data directory.\n"
        + to_hcl({"http_tokens": [], "http_config": {"trust_local": False}}),
    )
