"""A suspect's ping from another address than the listed one changes the words of its failure."""

import pytest

from gossip.stories import brief_cause, tell
from gossip.swim.evidence import Change, State
from gossip.wire.address import join_host_port
from gossip.wire.messages import Dead, IndirectPing, Ping, Suspect
from tests.support.rigs import PORT, NodeRig, address_of, alive, ip_of

LISTED = address_of("ann")
NAT = ("203.0.113.7", PORT)
PING = Ping(9, "me", ip_of("ann"), PORT, "ann")
INDIRECT = IndirectPing(9, ip_of("bob"), PORT, "bob", True, ip_of("ann"), PORT, "ann")


class Scene(NodeRig):
    def __init__(self):
        super().__init__()
        self.learn("ann", "bob")
        self.quiet()

    def suspect(self, incarnation=1):
        self.hear(Suspect(incarnation, "ann", "bob"), source=address_of("bob"))

    def fail(self, incarnation=1):
        self.believe(Dead(incarnation, "ann", "bob"))
        change = self.node.journal.latest["ann"]
        assert change.after is State.FAILED
        return change


@pytest.mark.parametrize("ping", [PING, INDIRECT], ids=["direct", "indirect"])
@pytest.mark.parametrize(
    ("source", "wan", "flags"),
    [
        (NAT, False, ["-advertise"]),
        ((LISTED[0], 9), False, ["-advertise-port"]),
        ((NAT[0], 9), False, ["-advertise", "-advertise-port"]),
        ((NAT[0], 9), True, ["-advertise-wan", "-advertise-port-wan"]),
    ],
)
def test_a_stray_ping_names_both_addresses_and_the_flag(ping, source, wan, flags):
    scene = Scene()
    scene.suspect()

    scene.hear(ping, source=source)
    change = scene.fail()

    text, step = tell(change, wan=wan, successor="bob")
    for words in (text, brief_cause(change, successor="bob")):
        assert join_host_port(*LISTED) in words
        assert join_host_port(*source) in words
    assert [word for word in step.split() if word.startswith("-")] == flags
    assert "firewall" in step
    assert not change.heard  # that would change how failures are grouped


def before_the_suspicion(scene):
    scene.hear(PING, source=NAT)
    scene.suspect()
    return scene.fail()


def during_a_refuted_suspicion(scene):
    scene.suspect()
    scene.hear(PING, source=NAT)
    scene.hear(alive("ann", 2), source=NAT)
    scene.suspect(2)
    return scene.fail(2)


def during_a_suspicion_that_was_refuted_unseen(scene):
    scene.suspect()
    scene.hear(PING, source=NAT)
    scene.suspect(2)
    return scene.fail(2)


def after_a_restart(scene):
    scene.suspect()
    scene.fail()
    scene.hear(PING, source=NAT)
    scene.hear(alive("ann", 2), source=NAT)
    return scene.node.journal.latest["ann"]


def naming_another_address(scene):
    scene.suspect()
    scene.hear(Ping(9, "me", ip_of("bob"), PORT, "ann"), source=NAT)
    return scene.fail()


def from_the_listed_address(scene):
    scene.suspect()
    scene.hear(PING, source=LISTED)
    return scene.fail()


@pytest.mark.parametrize(
    "play",
    [
        before_the_suspicion,
        during_a_refuted_suspicion,
        during_a_suspicion_that_was_refuted_unseen,
        after_a_restart,
        naming_another_address,
        from_the_listed_address,
    ],
)
def test_other_pings_do_not_blame_the_address(play):
    change = play(Scene())

    assert change.sent_from is None
    assert "-advertise" not in tell(change).next


@pytest.mark.parametrize(("ip", "differs"), [("fd00::1", True), ("10.0.0.1", False)])
def test_a_ping_from_the_other_family_advises_a_bind_to_both(ip, differs):
    addresses = {"announced": (ip, PORT), "sent_from": ("10.0.0.2", PORT)}
    change = Change(2, 0.0, "ann", State.SUSPECT, State.FAILED, **addresses)

    assert ("-bind=::" in tell(change).next) is differs
