"""Notices a uWSGI that does not run Python's threads.

Without `--enable-threads`, an idle worker of uWSGI 2.0.21 holds the GIL. A thread starts without an
error, but then runs only while that worker handles a request.
"""

from __future__ import annotations

import logging
import sys

__all__ = ["warn_if_threads_cannot_run"]

logger = logging.getLogger(__name__)


def warn_if_threads_cannot_run() -> None:
    """Log a warning under a uWSGI without threads.

    It is not an error, because a member that only sends during its requests does work there.
    """
    # uWSGI provides this module before it loads the application.
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        logger.warning(
            "uWSGI runs without threads, so this member answers nobody between requests:"
            " calls to it time out, and a key can have two owners; start uWSGI with --enable-threads"
        )
