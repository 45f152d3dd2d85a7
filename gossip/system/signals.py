"""Recognizes the `SystemExit` of a signal handler, which is meant for the program."""

import inspect
import sys
from itertools import pairwise
from traceback import walk_tb

__all__ = ["is_exit_by_signal", "pass_exit_to_program"]


def is_exit_by_signal(error: BaseException) -> bool:
    """Whether an error is the `SystemExit` of a signal handler that interrupted the running code.

    Python passes a number and the interrupted frame to a signal handler. Ordinary calls hardly do.
    The function itself proves nothing: the program may call it too, or share its decorator.
    """
    if not isinstance(error, SystemExit):
        return False  # such as the error of an alarm that limits this run
    frames = [frame for frame, _line in walk_tb(error.__traceback__)]
    for caller, called in pairwise(frames):
        names, rest, _, values = inspect.getargvalues(called)
        arguments = [values.get(name) for name in names]
        if rest and isinstance(further := values.get(rest), tuple):
            arguments += further
        if any(isinstance(one, int) and other is caller for one, other in pairwise(arguments)):
            return True
    return False


def pass_exit_to_program(error: BaseException) -> None:
    """Raise a signal handler's exit in gevent's main greenlet. Do nothing for any other error.

    Signal handlers run only on the main thread. But if gevent has patched threads, ours are
    greenlets of that thread, and a signal can interrupt one of them.
    """
    if (gevent := sys.modules.get("gevent")) and is_exit_by_signal(error):
        gevent.get_hub().handle_system_error(type(error), error)
