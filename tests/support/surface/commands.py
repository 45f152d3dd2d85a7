"""The commands of ``gossip`` and of ``gossip simulate``, with their flags."""

import argparse
import inspect
from unittest.mock import patch

import pytest

from agent.commands import COMMANDS
from agent.commands.support.arguments import subcommand
from agent.commands.support.base import Context, command_of
from agent.flags import ParsedFlags, UsageError
from simulations.__main__ import command_line
from tests.support.internals import parser_actions, parser_flags, subcommands
from tests.support.surface import manual
from tests.support.surface.lines import requires, shown

PHRASES = {"tls": ("ca create", "cert create")}
"""Subcommands of several words. `Command.words` has only the first."""


def commands():
    for name in COMMANDS:
        command = command_of(name)
        yield name
        flags = [flag for flag in command.flags if not flag.hidden or manual.shows_flag(flag.name)]
        for flag in flags:
            for spelling in (flag.name, *flag.aliases):
                yield f"{name} -{spelling} is {'given a value' if flag.value else 'a switch'}"
            if flag.many:
                yield f"{name} -{flag.name} repeats"
        table = _subcommand_table(command)
        for word in table:
            yield f"{name} {word}"
            for flag in flags:
                if _accepts(table, word, flag):
                    yield f"{name} {word} -{flag.name}"
        if command.words and not _has_table(command):
            yield from _subcommands_without_table(name, command)


def _subcommands_without_table(name, command):
    assert not _runs(command, "unknown"), f"cannot tell which subcommands {name} has"
    for phrase in (*command.words, *PHRASES.get(name, ())):
        if _runs(command, phrase):
            yield f"{name} {phrase} runs"


class _StopError(Exception):
    """Ends a command before it acts."""


class _OnlyArguments:
    """A context that stops a command when it asks for more, such as its flags or a client."""

    def __init__(self, args):
        self.args = args

    def __getattr__(self, name):
        raise _StopError


def _runs(command, phrase):
    """Whether the command's own code accepts a subcommand. Its `words` only serve completion."""
    try:
        command.run(_OnlyArguments(phrase.split()))
    except UsageError:
        return False
    except _StopError:
        pass
    return True


def _has_table(command):
    return hasattr(inspect.getmodule(command.run), "subcommand")


def _subcommand_table(command):
    """Return the table that the command gives to `subcommand`. Without one, all flags apply."""
    if not _has_table(command):
        return dict.fromkeys(command.words, ())
    with (
        patch.object(inspect.getmodule(command.run), "subcommand", side_effect=_StopError) as spy,
        pytest.raises(_StopError),
    ):
        command.run(Context(ParsedFlags(), []))
    _context, _name, table = spy.call_args.args
    return table


def _accepts(table, word, flag):
    given = ParsedFlags()
    given.args = [word]
    given.values = {flag.name: ""}
    try:
        subcommand(Context(given, []), "", table)
    except UsageError:
        return False
    return True


def simulate():
    for name, parser in subcommands(command_line()).items():
        yield from describe_parser(name, parser)


def describe_parser(name, parser):
    """Yield the lines of an `argparse` parser. Positional arguments are known by their number."""
    yield name
    arguments = {}
    for flag, action in parser_flags(parser).items():
        if action.help == argparse.SUPPRESS and not manual.shows_flag(flag.lstrip("-")):
            continue
        yield f"{name} {flag} is {'a switch' if action.nargs == 0 else 'given a value'}"
        if flag in action.option_strings and action.dest != "help":
            arguments[flag] = action
    positional = [action for action in parser_actions(parser) if not action.option_strings]
    for position, action in enumerate(positional, 1):
        yield f"{name} <{position}>"
        arguments[f"<{position}>"] = action

    required = []
    for label, action in arguments.items():
        # Whether argparse calls a list that may be empty required depends on Python's version.
        if action.required and action.nargs != "*":
            required.append(label)
        else:
            yield f"{name} {label} = {shown(action.default)}"
        if action.nargs in {"*", "+"} or type(action).__name__ == "_AppendAction":
            yield f"{name} {label} repeats"
        for choice in action.choices or ():
            yield f"{name} {label} accepts {choice}"
    yield requires(name, required)
