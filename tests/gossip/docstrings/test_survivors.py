"""Plays the history of the search for survivors. The rig's node is member A."""

from gossip.serf import survivors
from gossip.serf.tags import encode_own_tags
from gossip.wire.messages import Alive, UserMessage
from gossip.wire.pull import Announce
from gossip.wire.serf import decode_serf
from tests.gossip.docstrings.history import history
from tests.support.rigs import NodeRig, address_of


def test_survivors():

    rig = NodeRig(gossip_interval=3600, eager=False)
    rig.learn("B", "C", meta=encode_own_tags({}))
    rig.m.prober.stop()
    rig.advance(20)
    rig.quiet()
    node = rig.node

    def kind_of(message):
        if isinstance(message, Alive) and message.node == "me":
            return "A's tags"
        if isinstance(message, UserMessage) and isinstance(decode_serf(message.payload), Announce):
            return "an announcement"
        return None

    def sent():
        rig.advance(0.3)
        kinds = [(kind_of(message), address) for message, address in rig.sent()]
        return [
            ", ".join(kind for kind, to in kinds if kind and to == address_of(name)) or "nothing"
            for name in "BC"
        ]

    def answer():
        rig.hear_serf(Announce("B", node.event_log.heads.digest, uptime=60_000))

    with history(survivors) as row:
        node.survivors.search(rig.now)
        row("signs of an outage", *sent())
        for _ in range(2):
            answer()
            row("B's answer", *sent())
        node.set_tags({"role": "primary"}, rig.now)
        row("its own new tags", *sent())
        answer()
        row("B's answer", *sent())
        node.user_event("failover", b"", rig.now)
        row("an event", *sent())
        rig.advance(120)
        node.user_event("failover", b"", rig.now)
        row("an event, 2 minutes later", *sent())
