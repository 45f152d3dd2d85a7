"""Tests skip or fail clearly when no private network is available."""

import struct
import subprocess
from typing import Any

import pytest

from simulations.local import nftables
from tests.support import own_network
from tests.support.own_network import UNABLE, run_in_own_network


@pytest.fixture
def unable(monkeypatch: pytest.MonkeyPatch) -> None:
    def run(*_: Any, **__: Any) -> subprocess.CompletedProcess[str]:
        return subprocess.CompletedProcess([], UNABLE, "", "no network of our own: not permitted")

    monkeypatch.setattr(subprocess, "run", run)
    monkeypatch.setattr(own_network, "require_namespaces", lambda **_: None)


@pytest.mark.usefixtures("unable")
def test_a_missing_network_fails_where_everything_is_required(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("INTEROP", "required")
    with pytest.raises(pytest.fail.Exception, match="no network of our own: not permitted"):
        run_in_own_network("nat", "tests/x.py", within=1)


@pytest.mark.usefixtures("unable")
def test_a_missing_network_skips_elsewhere(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("INTEROP", raising=False)
    with pytest.raises(pytest.skip.Exception, match="no network of our own: not permitted"):
        run_in_own_network("nat", "tests/x.py", within=1)


def test_missing_namespace_support_is_reported(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(own_network, "isolate", lambda: False)

    assert own_network.main("nat", "tests/x.py") == UNABLE
    assert capsys.readouterr().err == ("no network of our own: no network namespace can be made\n")


def test_nftables_rejection_raises_oserror() -> None:
    refusal = struct.pack("=IHHIIi16x", 36, 2, 0, 0, 0, -1)

    with pytest.raises(OSError, match="nftables: Operation not permitted"):
        nftables.confirms(refusal, 1)
