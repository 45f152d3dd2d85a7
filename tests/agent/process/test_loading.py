"""Loading a module leaves the garbage collector enabled and the CA file visible."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

CODE = """
import gc, sys
from agent.process.loading import load
before = gc.get_freeze_count()
assert load("agent.durations") is sys.modules["agent.durations"]
assert gc.get_freeze_count() > before
try:
    load("agent.nothing")
except ModuleNotFoundError:
    print("collecting" if gc.isenabled() else "off")
"""


def test_garbage_is_collected_again_after_loading_also_when_it_fails() -> None:
    done = subprocess.run([sys.executable, "-c", CODE], capture_output=True, text=True, check=True)

    assert done.stdout == "collecting\n"


@pytest.mark.parametrize("ca_file", [None, "ours.pem"])
def test_the_ca_file_is_hidden_from_aiohttp_only(monkeypatch, ca_file):
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if ca_file:
        monkeypatch.setenv("SSL_CERT_FILE", ca_file)
    code = """
import os, ssl
from agent.process.loading import load
before = dict(os.environ), ssl.create_default_context().get_ca_certs()
unused = load("aiohttp.connector")._SSL_CONTEXT_VERIFIED
assert (unused.get_ca_certs(), unused.verify_mode) == ([], ssl.CERT_REQUIRED)
assert (dict(os.environ), ssl.create_default_context().get_ca_certs()) == before
"""

    subprocess.run([sys.executable, "-c", code], check=True)
