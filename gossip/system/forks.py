"""Keeps a member's sockets out of forked children.

A child, such as one of `multiprocessing`, inherits every socket. After the member has ended, its port
would stay taken and its callers would wait, as if it had only stalled.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

__all__ = ["NOT_INHERITED"]

NOT_INHERITED: set[Callable[[], Iterable[int]]] = set()
"""Each returns file descriptors that a child gives up. Negative ones are closed already."""


def _release() -> None:
    while NOT_INHERITED:
        for descriptor in NOT_INHERITED.pop()():
            if descriptor >= 0:
                # Replaced, not closed: its socket object will close that number again.
                nothing = os.open(os.devnull, os.O_RDWR)
                os.dup2(nothing, descriptor, inheritable=False)
                os.close(nothing)


os.register_at_fork(after_in_child=_release)
