"""The user's shell changes no test."""

import os

from tests.support import shell


def test_proxies_tokens_and_the_umask_are_reset(monkeypatch, pytestconfig):
    removed = {"http_proxy", "HTTPS_PROXY", "no_proxy", "CONSUL_HTTP_TOKEN", "SERF_RPC_AUTH"}
    removed.add("MAINPID")
    kept = {"CONSUL_BIN", "SERF_BIN", "HAPROXY_BIN"}
    for name in removed | kept:
        monkeypatch.setenv(name, "from the shell")
    before = os.umask(0o077)

    shell.pytest_configure()

    assert os.umask(before) == 0o022
    assert (removed | kept) & os.environ.keys() == kept
    assert pytestconfig.pluginmanager.is_registered(shell)
