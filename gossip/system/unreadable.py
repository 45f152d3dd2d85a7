"""The rule for a stored file that exists, but cannot be read.

Such a file is not damaged. After a restore by root, for example, it only has the wrong owner, and
one ``chown`` brings its content back. So the member leaves the file as it is until its next start,
even if the rights are corrected earlier: the state in memory lacks what the file has.

* If the member can do without the content, it calls `warn_unreadable`, and keeps that state in memory.
* If it would have to guess whether a handler may start, or whether it had a key, its start fails.

A request that sets the whole content anew still replaces the file, as ``gossip maint`` does with the
file ``hold``. So does a handler whose own cursor is unusable, because an outdated cursor would
repeat events.
"""

import logging
lazy from pathlib import Path

from gossip.system.log_values import Value

__all__ = ["warn_unreadable"]

log = logging.getLogger(__name__)


def warn_unreadable(what: str, path: Path, error: OSError) -> None:
    """Name the file and its repair. `what` is its content, such as "the past troubles"."""
    # Not as an argument, or the agent's log would take the warnings of all files for repeats.
    text = f"running without {what}, whose file is unreadable; let this user read it, and restart"
    log.warning(text + " file=%s error=%s", Value(path), Value(error.strerror or error))  # noqa: G003
