"""The how-tos about the README."""

from tests.docs.howtos import ONE, PAIR, HowTo

HOW_TOS = [
    HowTo("README", "Try it", before=ONE, shows={"curl http": '"Payload":"djI="'}),
    HowTo(
        "README",
        "Try it",
        1,
        before=PAIR,
        shows={"gossip top": "2 alive", "gossip explain": "node2 is ALIVE"},
    ),
]
