"""The library beside a current Serf. Debian's Serf and Consul are old, so this one is Nomad's."""

import mmap
from pathlib import Path

import pytest

from tests.support.own_network import run_in_own_network
from tests.support.prerequisites import require, require_machines

pytestmark = pytest.mark.interop

MODULES = {"serf": "0.10.2", "memberlist": "0.5.4"}
"""The versions that docs/reference/serf-and-consul.md names."""


def assert_built_with_modules(program):
    """Go lists a program's modules in its binary."""
    with Path(program).open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as data:
        for module, version in MODULES.items():
            line = f"dep\tgithub.com/hashicorp/{module}\tv{version}\t".encode()
            assert data.find(line) >= 0, f"{program} lacks {module} {version}: see .ci/peers.sh"


@pytest.mark.timeout(420)
def test_the_library_shares_a_pool_with_the_serf_in_nomad():
    assert_built_with_modules(require("nomad"))
    require_machines()  # for nftables
    run_in_own_network("empty", "tests/interop/current_serf_cases.py", within=400)
