"""Installs the agent as a service of systemd, as docs/reference/systemd.md describes.

The unit, the drop-ins and the polkit rule are the manual's examples, with the user's names in place
of the examples' names. `service_files` and `check_machine` change nothing. `create_user` and
`start` skip what is already done, so an interrupted ``gossip init`` can be repeated.
"""

import json
import os
import pwd
import re
import shlex
import subprocess
import sys
import sysconfig
import textwrap
import time
from pathlib import Path
lazy from collections.abc import Iterable, Iterator, Sequence

from agent.commands.setup.files import File, is_in_place
from agent.commands.support.base import CommandError
from agent.config.files import config_files
from gossip.system.paths import exists, is_file, is_folder

__all__ = [
    "CONFIG_DIR",
    "DATA_DIR",
    "USER",
    "check_machine",
    "create_user",
    "service_files",
    "service_warnings",
    "start",
    "timers_of",
    "unit_name",
    "unknown_units",
    "user_may",
]

USER = "gossip-agent"
"""The service's user, and its group."""
CONFIG_DIR = Path("/etc/gossip-agent")
DATA_DIR = Path("/var/lib/gossip-agent")
HOME = Path("/var/lib/gossip-agent-home")
"""The home of handlers. It is outside `DATA_DIR`, so that their tools never meet the keys."""

_UNIT = "gossip-agent.service"
_UNITS = Path("/etc/systemd/system")
_RUNS_SYSTEMD = Path("/run/systemd/system")
_RULES = Path("/etc/polkit-1/rules.d")
_IN_WHEEL = Path(__file__).parents[2] / "examples"
_IN_CHECKOUT = Path(__file__).parents[3] / "docs" / "examples"
_PRIVATE_TMP = ("/tmp", "/var/tmp")  # noqa: S108 - only compared
_UNIT_NAME = re.compile(r"\w[\w:.@\\-]*", re.ASCII)
_UNIT_TYPES = (".service", ".socket", ".target", ".timer", ".path", ".mount", ".automount")
_VERBS = '/^(reload|(reload-or-)?(try-)?restart|reset-failed)$/.test(action.lookup("verb"))'
_FORMER_VERBS = (
    '/^(reload|(reload-or-)?(try-)?restart)$/.test(action.lookup("verb"))',
    'action.lookup("verb") == "restart"',
)
"""What the releases 0.7.0 and 0.6.0 wrote in place of `_VERBS`."""
_WITHOUT_SERVICE = "-dir=DIR sets up an agent in one folder, without a service"


def service_files(may_write: Sequence[str], may_restart: Sequence[str]) -> list[File]:
    """Plan the unit, and the files that let handlers write to folders and restart units."""
    files = [_former_unit() or _unit()]
    if folders := sorted({_folder(text) for text in may_write}):
        paths = " ".join(_quoted(f"-{folder}") for folder in folders)
        drop_in = _example("systemd/deploy.conf").replace("-/srv/web", paths)
        files.append(File(_UNITS / f"{_UNIT}.d" / "deploy.conf", drop_in))
    if may_restart:
        files.append(_rules_in_place(may_restart) or _rules(map(_main_name, may_restart)))
    if _home() == HOME:
        files.append(File(_UNITS / f"{_UNIT}.d" / "home.conf", _example("systemd/home.conf")))
    return files


def service_warnings(may_restart: Sequence[str]) -> Iterator[str]:
    """Say how to get what an earlier run did not install."""
    if unit := _former_unit():
        yield (
            f"{unit.path} is kept, although `systemctl reload` succeeds with it for an invalid file."
            " For the better unit, remove it and run this again"
        )
    kept = _rules_in_place(may_restart) if may_restart else None
    if kept and _VERBS not in kept.text:
        others = "" if _FORMER_VERBS[0] in kept.text else ", reloads or aliases"
        yield (
            f"{kept.path} is kept, although it does not cover `systemctl reset-failed`{others}."
            " So systemd's start limit can refuse a rollback. For the better rule, remove it and"
            " run this again"
        )
    elif kept and kept != _rules(map(_main_name, may_restart)):
        yield (
            f"{kept.path} is kept, although it does not cover aliases."
            " If handlers need these, remove it and run this again"
        )
    if (home := _home()) != HOME and not is_folder(home):
        yield (
            f"handlers have no home, as {home} does not exist. If they need one, stop the agent,"
            f" run `sudo usermod --home {HOME} {USER}`, and run this again"
        )


def _unit() -> File:
    # The flag would override `expect_back` of the configuration.
    text = re.sub(r"# Remove -expect-back.*\n| -expect-back=\w+", "", _example(_UNIT))
    program = " ".join(map(_quoted, _program()))
    return File(_UNITS / _UNIT, text.replace("/opt/gossip-agent/bin/gossip", program))


def _former_unit() -> File | None:
    """Return the unit of 0.9.8 and earlier, if the disk has it. It lacks the first `ExecReload`."""
    unit = _unit()
    former = unit._replace(text=re.sub(r"#.*\nExecReload=.*\n", "", unit.text, count=1))
    return former if is_in_place(former) else None


def _rules(units: Iterable[str], verbs: str = _VERBS) -> File:
    rule = _example("systemd/50-gossip-deploy.rules").replace(_VERBS, verbs)
    names = sorted(set(map(unit_name, units)))
    rules = [rule.replace("web.service", json.dumps(name)[1:-1]) for name in names]
    return File(_RULES / "50-gossip-deploy.rules", "\n".join(rules))


def _rules_in_place(may_restart: Sequence[str]) -> File | None:
    """Return the rules that an earlier run has written for these units, in any release.

    They have the names as typed if 0.6.0 wrote them, or if an alias was not installed yet.
    """
    spellings = (may_restart, [_main_name(text) for text in may_restart])
    files = (_rules(names, verbs) for names in spellings for verbs in (_VERBS, *_FORMER_VERBS))
    return next(filter(is_in_place, files), None)


def _main_name(text: str) -> str:
    """Resolve an alias, because systemd tells polkit only a unit's main name."""
    name = unit_name(text)
    if not is_folder(_RUNS_SYSTEMD):  # a dry run
        return name
    shown = _run("systemctl", "show", "--value", "--property=Id", name)
    found = shown.stdout.strip()
    return found if not shown.returncode and _UNIT_NAME.fullmatch(found) else name


def _home() -> Path:
    """Return the home that the service's user has, or will get. An existing user keeps its own."""
    return Path(pwd.getpwnam(USER).pw_dir) if _has_user() else HOME


def check_machine(may_write: Sequence[str], may_restart: Sequence[str]) -> None:
    """Raise `CommandError` if the service could not be installed, or could not run."""
    if not is_folder(_RUNS_SYSTEMD):
        raise CommandError(
            f"this machine does not run systemd, and the service needs Linux with it; {_WITHOUT_SERVICE}"
        )
    if os.geteuid() != 0:
        raise CommandError(f"installing the service needs root, so use sudo; {_WITHOUT_SERVICE}")
    if may_restart and not is_folder(_RULES):
        raise CommandError(
            f"-may-restart needs polkit 0.106 or later, but there is no {_RULES}; "
            "on Debian, install the package polkitd"
        )
    for folder in map(_folder, may_write):
        upwards = (folder, *folder.parents)
        nearest = next(path for path in upwards if exists(path, follow_symlinks=False))
        if not is_folder(nearest):
            raise CommandError(f"flag -may-write: {nearest} is not a directory")
    for path in config_files(CONFIG_DIR)[0] if exists(CONFIG_DIR) else []:
        if not user_may("-r", path):
            raise CommandError(
                f"the service's user cannot read {path}, so the agent would not start;"
                f" give it the mode 644, or for a secret the group {USER} and the mode 640"
            )
    _check_program()


def user_may(test: str, path: Path) -> bool:
    """Apply an option of test(1) as the service's user. Until that exists, nobody stands in."""
    if any(path.is_relative_to(private) for private in _PRIVATE_TMP):
        return False
    user = USER if _has_user() else "nobody"
    return not _run("runuser", f"--user={user}", "--", "test", test, str(path)).returncode


def unknown_units(names: Sequence[str]) -> list[str]:
    """Return the units that are misspelt, or not installed yet."""
    return [name for name in map(unit_name, names) if _run("systemctl", "cat", name).returncode]


def timers_of(unit: str) -> list[str]:
    """Return the timers that start a unit, as far as systemd has loaded them."""
    shown = _run("systemctl", "show", "--value", "--property=TriggeredBy", unit)
    triggers = [] if shown.returncode else shown.stdout.split()
    return [name for name in triggers if name.endswith(".timer")]


def create_user(may_write: Sequence[str]) -> list[str]:
    """Create the service's user, its home and its missing folders, and return warnings.

    An existing folder keeps its owner, because other programs may depend on that.
    """
    if not _has_user():
        _require("groupadd", "--system", "--force", USER)
        no_login = ("--no-create-home", "--shell=/usr/sbin/nologin")
        _require("useradd", "--system", f"--gid={USER}", f"--home-dir={HOME}", *no_login, USER)
    owned = (f"--owner={USER}", f"--group={USER}")
    if _home() == HOME and not exists(HOME):
        _require("install", "--directory", "--mode=0700", *owned, str(HOME))
    warnings = []
    for folder in sorted({str(_folder(text)) for text in may_write}):
        if not exists(folder):
            _require("install", "--directory", *owned, folder)
        if not user_may("-w", Path(folder)):
            warnings.append(
                f"Handlers cannot write to {folder} yet: its permissions, or those of a parent, "
                f"exclude their user. One way to allow it: sudo chown {USER} {shlex.quote(folder)}"
            )
    return warnings


def start(files: Sequence[File]) -> list[File]:
    """Enable and start the service. Return those of `files` that are newer than its start.

    It is never restarted, because that would interrupt a deployment.
    """
    _require("systemctl", "daemon-reload")
    _require("systemctl", "enable", _UNIT)
    now = time.time()
    if (job := _run("systemctl", "start", _UNIT)).returncode:
        raise CommandError(
            f"the agent did not start:\n{_log(_UNIT, now) or job.stdout}"
            f"systemd keeps trying. The settings are in {CONFIG_DIR}."
        )
    started_us = _require(
        "systemctl", "show", "--value", "--property=ExecMainStartTimestampMonotonic", _UNIT
    )
    started_at = time.time() - time.monotonic() + int(started_us) / 1e6
    return [file for file in files if file.path.stat().st_mtime > started_at]


def _example(name: str) -> str:
    for folder in (_IN_WHEEL, _IN_CHECKOUT):
        if is_file(folder / name):
            return (folder / name).read_text(encoding="utf-8")
    raise CommandError(f"this installation was built without {name}; {_WITHOUT_SERVICE}")


def _program() -> list[str]:
    """Return the command that runs this installation, also after an upgrade."""
    script = Path(sysconfig.get_path("scripts"), "gossip")
    return [str(script)] if exists(script) else [sys.executable, "-P", "-m", "agent"]


def _quoted(word: str) -> str:
    """Write one word of a unit file, where ``%`` would begin a specifier."""
    if re.fullmatch(r"[\w/.-]+", word):
        return word
    return json.dumps(word, ensure_ascii=False).replace("%", "%%")


def _folder(text: str) -> Path:
    """Check a value of -may-write. systemd would ignore a bad one, with only a line in its log."""
    folder = Path(text)
    if not folder.is_absolute() or ".." in folder.parts or not text.isprintable():
        raise CommandError(f"flag -may-write: {text!r} is not a plain absolute path, like /srv/web")
    if not folder.name:
        raise CommandError("flag -may-write: name a directory below /, like /srv/web")
    if any(folder.is_relative_to(private) for private in _PRIVATE_TMP):
        raise CommandError(
            f"flag -may-write: handlers cannot see {folder}, as they have their own /tmp and /var/tmp"
        )
    return folder


def unit_name(text: str) -> str:
    """Check a value of -may-restart, and complete it as systemctl does before it asks polkit."""
    if not _UNIT_NAME.fullmatch(text):
        raise CommandError(f"flag -may-restart: {text!r} is not one unit's name, like web.service")
    return text if text.endswith(_UNIT_TYPES) else f"{text}.service"


def _has_user() -> bool:
    try:
        pwd.getpwnam(USER)
    except KeyError:
        return False
    return True


def _check_program() -> None:
    """Try this installation in the unit's sandbox, which `DynamicUser` implies. No user remains."""
    properties = ["Type=oneshot", "DynamicUser=yes", "StandardOutput=null", "StandardError=journal"]
    if _has_user():
        properties.append(f"User={USER}")
    unit = f"gossip-init-{os.getpid()}.service"
    flags = ["--collect", f"--unit={unit}", *(f"--property={one}" for one in properties)]
    now = time.time()
    if (job := _run("systemd-run", *flags, *_program(), "agent", "-help")).returncode:
        raise CommandError(
            f"the service's user cannot run {shlex.join(_program())}:\n"
            f"{_log(unit, now) or job.stdout}"
            "Install gossip-agent and its Python outside home directories and /tmp, "
            "readable by all (umask 022). For example:\n"
            "  sudo PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin "
            "pipx install --python python3.15 ./gossip_agent-*.whl"
        )


def _log(unit: str, since: float) -> str:
    _run("journalctl", "--sync")
    log = _run("journalctl", "--quiet", f"--unit={unit}", f"--since=@{since:f}", "--output=cat")
    return textwrap.indent(log.stdout, "  ")


def _require(*command: str) -> str:
    """Run a command that must succeed, and return its output."""
    done = _run(*command)
    if done.returncode:
        raise CommandError(f"{shlex.join(command)} failed: {done.stdout.strip()}")
    return done.stdout


def _run(*command: str) -> subprocess.CompletedProcess[str]:
    # After a plain `su`, and in cron jobs, PATH lacks the folder of useradd.
    path = os.pathsep.join([*os.get_exec_path(), "/usr/sbin", "/sbin"])
    try:
        return subprocess.run(
            command,
            env=os.environ | {"PATH": path},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            check=False,
        )
    except OSError as error:
        raise CommandError(f"cannot run {command[0]}: {error.strerror}") from None
