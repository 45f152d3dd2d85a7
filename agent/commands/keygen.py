"""``gossip keygen``: a new gossip key."""

import base64
import os

from agent.commands.support.base import FORMAT, Command, no_args
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND", "new_key"]

KEY_BYTES = 32  # AES-256


def new_key() -> str:
    """Return a random key in base64."""
    return base64.b64encode(os.urandom(KEY_BYTES)).decode("ascii")


def run(context: Context) -> int:
    """Print a random key."""
    no_args(context)
    key = new_key()
    if context.json:
        context.print_json({"Key": key})
    else:
        context.print(key)
    return 0


COMMAND = Command(
    "keygen",
    "",
    "Generates a 32-byte key for `gossip agent -encrypt` or the encrypt setting. Every member "
    "of a cluster needs the same key.",
    flags=(FORMAT,),
    examples=(("gossip keygen", "Print a key."),),
    run=run,
)
