"""Runs the program of a watch or of an event handler, and logs the outcome."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from agent.logs.lines import Value
from agent.process.captured import Tail
from agent.process.programs import run_program
from gossip.wire.receipt import Receipt, ReceiptState

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from agent.model.watches import ScriptHandler
    from agent.watches.progress import News

__all__ = ["run_handler", "run_logged"]

log = logging.getLogger(__name__)

# The formats differ, because the log limits repeats by format.
_LINES = {
    kind: (
        f"{kind} handler cannot run {field}=%s error=%s",
        f"{kind} handler failed {field}=%s code=%d",
        f"{kind} handler said {field}=%s output=%s",
    )
    for kind, field in (("watch", "handler"), ("event", "event"))
}


async def run_handler(handler: ScriptHandler, news: News) -> Receipt:
    """Run a watch's handler with the result on stdin and its index in ``CONSUL_INDEX``."""
    subject = "watch", handler.args[0]
    return await run_logged(subject, handler.args, Tail(), news.data, news.environment)


async def run_logged(
    subject: tuple[str, str],
    args: Sequence[str],
    output: Tail,
    stdin: bytes,
    env: Mapping[str, str],
) -> Receipt:
    """Return how a program fared. `subject` is ``watch`` or ``event``, and a name."""
    (cannot_run, failed, said), name = _LINES[subject[0]], Value(subject[1])
    try:
        code = await run_program(args, output, stdin=stdin, env=env)
    except (OSError, RuntimeError, ValueError) as error:  # out of threads, or NUL in a name
        log.error(cannot_run, name, getattr(error, "strerror", None) or Value(error))
        return Receipt(ReceiptState.FAILED)
    if code:
        log.error(failed, name, code)
    log.debug(said, name, Value(output.captured()))
    return Receipt(ReceiptState.FAILED if code else ReceiptState.HANDLED, code)
