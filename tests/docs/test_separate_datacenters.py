"""Follows docs/guide/separate-datacenters.md with agents in virtual time."""

import json
import re
import shlex
from base64 import b64encode

import pytest

from agent.config.blocks import Ports
from simulations.virtual_agent import config_from_flags
from tests.agent.released.machines import SERVER, new_machines
from tests.support.pages import ROOT, blocks

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/guide/separate-datacenters.md").read_text(encoding="utf-8")
SITE = SERVER | {"encrypt": b64encode(bytes(32)).decode(), "expect_back": 600.0}
EAST, WEST = "east-1", "west-1"


def follow(machines, block, folder):
    """Carry out a block's lines, and return what its ``gossip`` commands print."""
    output = ""
    for line in block.splitlines():
        if place := re.fullmatch(r"# on [\d.]+, (\S+)", line):
            name = place[1]
            settings = machines.fleet.own_settings[name]
            continue
        match shlex.split(line):
            case ["sudo", "sed", "-i", "/^retry_join_wan/d", "/etc/gossip-agent/agent.hcl"]:
                del settings["retry_join_wan"]
            case ["echo", text, "|", "sudo", "tee", path] if path.startswith("/etc/gossip-agent/"):
                file = folder / path.rpartition("/")[2]
                file.write_text(text)
                ports = config_from_flags(["-dev", f"-config-file={file}"]).ports
                settings["ports"] = Ports(serf_wan=ports.serf_wan, server=8300)
            case ["sudo", "systemctl", "restart", "gossip-agent"]:
                machines.stop(name)
                machines.run(machines.fleet.start(name))
            case ["sudo", "gossip", *words]:
                output += machines.gossip(name, shlex.join(words))
            case _:
                pytest.fail(f"this test cannot follow: {line}")
    return output


def assert_apart(machines):
    for name in (EAST, WEST):
        status, body = machines.request(name, "PUT", "/v1/event/fire/job?dc=*")
        answer = json.loads(body)
        assert (status, list(answer["Datacenters"])) == (200, [name.partition("-")[0]])
        assert "Warning" not in answer
        assert machines.get(name, "/v1/agent/overview")["Problems"] == []


@pytest.mark.parametrize("pause", [0, 120])
def test_two_sites_part_and_stay_apart(tmp_path, pause):
    close, remove, look = blocks("sh", PAGE)
    (lists,) = blocks("text", PAGE)
    with new_machines() as machines:
        machines.start(EAST, **SITE, datacenter="east", retry_join_wan=(machines.ip(WEST),))
        machines.start(WEST, **SITE, datacenter="west", retry_join_wan=(machines.ip(EAST),))
        machines.until(lambda: machines.get(EAST, "/v1/catalog/datacenters") == ["east", "west"])

        follow(machines, close, tmp_path)
        machines.wait(pause)
        follow(machines, remove, tmp_path)
        machines.wait(60)

        assert follow(machines, look, tmp_path).split() == lists.split()
        assert_apart(machines)
        assert machines.rotate(EAST)[0] == 0
        for name in (EAST, WEST):
            machines.stop(name)
            machines.run(machines.fleet.start(name))
        machines.wait(90)
        assert_apart(machines)

        machines.fleet.own_settings[WEST]["ports"] = SERVER["ports"]
        machines.stop(WEST)
        machines.run(machines.fleet.start(WEST))
        machines.wait(90)
        assert machines.get(EAST, "/v1/catalog/datacenters") == ["east"], "the new key keeps it out"
