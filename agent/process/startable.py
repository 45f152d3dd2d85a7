"""Tells whether a command line fails before its program runs.

A shell exits with 126 or 127 if it cannot execute a program. So does a script that has done half of
its work, and that one must not run again. The status alone therefore proves nothing.

Only one simple command is judged: variables, ``exec``, a program with arguments, and redirections.
Lists, pipelines, command substitutions, and the programs behind wrappers such as ``sudo`` are not.
The program's name may use ``~`` and ``$HOME``. It may use no other variable: with
``./$SERF_USER_EVENT.sh``, an event of an unknown name would hold up all later ones.

Only the shell's message shows that a program is not on the ``PATH``, or is being written. So such a run
counts as failed if the command redirects its standard error.
"""

import os
import re
import shlex
import stat
from itertools import dropwhile
from pathlib import Path
lazy from collections.abc import Sequence

__all__ = ["obstacle", "shell_could_not_execute"]

_SHELLS = re.compile(r"(.*/)?(sh|ash|bash|dash)")
_INTERPRETERS = re.compile(rf"{_SHELLS.pattern}|(.*/)?(ksh|zsh|perl|ruby|python[\d.]*)")
_RUN_SHELL_CODE = frozenset({".", "builtin", "command", "eval", "source", "trap"})
_WORD = r"""(?!\#)(?:[^\s;&|<>()`'"\\]|\\.|'[^']*'|"(?:[^"`\\$]|\\.|\$(?!\())*+")++"""
_PART = re.compile(rf"[ \t]*(?:\d?(?:>>|>&|<&|>|<)[ \t]*{_WORD}|({_WORD}))")
"""A redirection, or a word, which is the group."""
_ASSIGNMENT = re.compile(r"[A-Za-z_]\w*=")
_HOME = re.compile(r'~(?=/)|(?P<quote>"?)\$(HOME\b|\{HOME\})')


def obstacle(args: Sequence[str]) -> str:
    """Return why the script that `args` names by its path cannot run; empty if none is known.

    This reads the file system, and may block.
    """
    program, script, *_ = (*(_simple_command(args) or args), "", "")
    if "/" in program and (problem := _access_problem(program, os.X_OK)):
        return problem
    is_script = _INTERPRETERS.fullmatch(program) and "/" in script and script[0] not in "-+"
    return _access_problem(script, os.R_OK) if is_script else ""


def _access_problem(name: str, right: int) -> str:
    """Say why this user cannot run or read a file, in the words of the system."""
    try:
        is_folder = stat.S_ISDIR(Path(name).stat().st_mode)
    except OSError as error:
        return f"{name}: {error.strerror}"
    if not os.access(name, right) or (is_folder and right == os.X_OK):
        return f"{name}: Permission denied"
    return ""


def shell_could_not_execute(args: Sequence[str], code: int, stderr: str) -> bool:
    """Whether all of `stderr` is the complaint of the shell in `args` about its only program.

    This finds what `obstacle` cannot: a file that is being written, a missing interpreter, and a
    name that is not on the ``PATH``. A script's complaints start with the script's own name.
    """
    program = (*_simple_command(args), "")[0]
    if code not in {126, 127} or not program or program in _RUN_SHELL_CODE:
        return False
    complaint = rf"{re.escape(args[0])}: ((line )?\d+: )?(exec: )?{re.escape(program)}: .*\n"
    return re.fullmatch(complaint, stderr) is not None


def _simple_command(args: Sequence[str]) -> list[str]:
    """Return the words of ``sh -c COMMAND``, from the program on; none if it is anything else."""
    match args:
        case [shell, "-c", command] if _SHELLS.fullmatch(shell):
            command = command.strip(" \t\n")
        case _:
            return []
    words, at = [], 0
    while at < len(command):
        if not (part := _PART.match(command, at)):
            return []
        if part[1]:
            words.append(part[1])
        at = part.end()
    words = list(dropwhile(_ASSIGNMENT.match, words))
    return [_literal(word) for word in (words[1:] if words[:1] == ["exec"] else words)]


def _literal(word: str) -> str:
    """Return a word as the shell reads it; empty if only the shell can tell."""
    home = os.environ.get("HOME", "")
    if (found := _HOME.match(word)) and re.fullmatch(r"[\w./-]+", home):
        word = (found["quote"] or "") + home + word[found.end() :]
    return "" if re.search(r"[$*?\[{~]", word) else "".join(shlex.split(word))
