"""Ours on all addresses with genuine Serf of either family (R-35); run by test_ipv6.py."""

from functools import partial

import pytest

from gossip.wire.address import join_host_port
from simulations.local.wait import eventually
lazy from simulations.peers import SerfAgent
lazy from tests.interop.conftest import StartOurs, StartSerf

pytestmark = pytest.mark.interop


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
async def test_r35_ours_on_all_addresses_and_serf_of_either_family_join_each_other(
    start_serf: StartSerf, start_ours: StartOurs, host: str
) -> None:
    ours = await start_ours("ours", bind="::", advertise=host)
    serf, other = await start_serf("go-1", host=host), await start_serf("go-2", host=host)

    assert await serf.join([ours.local_address]) == 1
    await ours.join([join_host_port(*other.gossip)])

    names = {"ours", "go-1", "go-2"}

    async def all_alive(peer: SerfAgent) -> bool:
        return await peer.alive() == names

    await eventually(
        lambda: {member.name for member in ours.members()} == names, within=10, what="all at ours"
    )
    for peer in (serf, other):
        await eventually(partial(all_alive, peer), within=10, what="all at Serf")
    # A coordinate comes with the ack of a ping by UDP: both have answered.
    await eventually(lambda: len(ours.coordinates()) == 3, within=15, what="acks of both")
