"""The warning about uWSGI's threads. tests/docs/test_worker_servers.py runs the real server."""

import sys
from types import SimpleNamespace

import pytest

from gossip import Config, SyncCluster


@pytest.mark.parametrize(
    ("module", "warns"),
    [
        (SimpleNamespace(has_threads=0), True),
        (SimpleNamespace(has_threads=1), False),
        (SimpleNamespace(), False),  # a user's own uwsgi.py
        (None, False),
    ],
)
def test_start_warns_only_without_threads_and_never_refuses(monkeypatch, caplog, module, warns):
    monkeypatch.setitem(sys.modules, "uwsgi", module)

    with SyncCluster(Config.lan("web", bind="127.0.0.1", port=0)) as cluster:
        assert len(cluster.members()) == 1

    assert ("--enable-threads" in caplog.text) == warns
