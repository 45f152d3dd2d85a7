"""A plugin that keeps the user's shell out of the tests and of their child processes.

Otherwise a test would send the user's token to the user's proxy or cluster. The rigs for systemd, Docker
and Kubernetes download before they start pytest, so they keep their proxy.
"""

import os

UMASK = 0o022


def pytest_configure():
    os.umask(UMASK)
    for name in list(os.environ):
        if _redirects_or_authenticates(name):
            del os.environ[name]


def _redirects_or_authenticates(name):
    if name == "CONSUL_BIN":  # the path of the real peer
        return False
    if name == "MAINPID":  # `gossip validate` would check for a reload
        return True
    return name.startswith(("CONSUL_", "SERF_RPC_")) or name.lower().endswith("_proxy")
