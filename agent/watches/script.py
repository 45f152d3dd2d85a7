"""Script handlers: receive the result on stdin and its index in ``CONSUL_INDEX``."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from agent.logs.lines import Value
from agent.process.captured import Tail
from agent.process.programs import run_program

if TYPE_CHECKING:
    from agent.model.watches import ScriptHandler
    from agent.watches.progress import News

__all__ = ["run_handler"]

log = logging.getLogger(__name__)


async def run_handler(handler: ScriptHandler, news: News) -> bool:
    """Run the handler, log its output, and return whether it succeeded."""
    output = Tail()
    program = Value(handler.args[0])
    try:
        code = await run_program(
            handler.args,
            output,
            stdin=news.data,
            env={"CONSUL_INDEX": str(news.index)},
        )
    except OSError as error:
        log.error("watch handler cannot run handler=%s error=%s", program, error.strerror or error)
        return False
    if code:
        log.error("watch handler failed handler=%s code=%d", program, code)
    log.debug("watch handler said handler=%s output=%s", program, Value(output.captured()))
    return code == 0
