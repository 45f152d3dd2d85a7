"""What the overview says of another datacenter between a cut and the WAN pool's verdict."""

from dataclasses import replace

import pytest

from agent.config.blocks import WAN_TUNING
from gossip.swim.evidence import State
from tests.agent.released.machines import SERVER, new_machines

pytestmark = pytest.mark.slow

SITE = SERVER | {"gossip_wan": replace(WAN_TUNING, silence_grace=300.0)}


def west_at(machines, name):
    (west,) = machines.get(name, "/v1/agent/overview")["Datacenters"]
    return west["State"], west["Suspected"]


def test_a_datacenter_is_suspected_before_a_request_to_it_has_failed():
    with new_machines() as machines:
        machines.start("west", datacenter="west", **SITE)
        machines.start("east", datacenter="east", retry_join_wan=(machines.ip("west"),), **SITE)
        machines.start("client", join="east", datacenter="east")
        machines.wait(15)
        assert west_at(machines, "east") == ("alive", False)
        wan = machines.fleet.monitor("east").agent.wan.cluster

        machines.pause("west")
        machines.until(lambda: wan.state_of("west.west") is State.SUSPECT)

        assert west_at(machines, "east") == west_at(machines, "client") == ("alive", True)
        machines.resume("west")
        machines.until(lambda: west_at(machines, "east") == ("alive", False), within=90)
