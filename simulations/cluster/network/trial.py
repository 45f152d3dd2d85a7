"""Find out whether network namespaces can be had, without changing this process.

A child tries them. Ubuntu creates a namespace and then refuses to configure it, and the process
that asked stays in it, with its loopback down.
"""

import os
import pickle
import sys
from contextlib import suppress
from functools import cache

from simulations.cluster.network.machines import Machine, Router
from simulations.cluster.network.nftables import replace_rules
from simulations.local.namespace import expect_freed_namespaces

__all__ = ["namespace_error"]


@cache
def namespace_error() -> OSError | None:
    """Return the error that ends an attempt to build a network of namespaces, or None if it works."""
    if sys.platform != "linux":
        return OSError("namespaces need Linux")
    reader, writer = os.pipe()
    if not (child := os.fork()):
        try:
            os.write(writer, pickle.dumps(_attempt()))
        finally:
            os._exit(0)
    os.close(writer)
    with os.fdopen(reader, "rb") as pipe:
        answer = pipe.read()
    with suppress(ChildProcessError):  # our parent may have set SIGCHLD to be ignored
        os.waitpid(child, 0)
    if not answer:  # some sandboxes kill a process for a forbidden system call
        return OSError("the process that tried them was killed")
    error: OSError | None = pickle.loads(answer)  # noqa: S301 - our own child wrote it
    if error is None:
        expect_freed_namespaces()
    return error


def _attempt() -> OSError | None:
    """Use each part that every run needs: the namespace, /proc/sys, ``ip`` with veth, and nftables."""
    try:
        Router.create()
        Machine(1)
    except OSError as error:
        return error
    try:
        replace_rules([])
    except OSError as error:  # without its driver, even the socket is refused
        return OSError(error.errno, error.strerror, "nftables")
    return None
