"""The how-tos that `tests.docs.test_howto` runs, by subject."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class HowTo:
    """One block of commands and its expected results.

    Attributes:
        page: the page, such as guide/events, or README. Empty with a `script`.
        section: the heading above the block, or the name of the `script`.
        number: the block's index in that section.
        script: the commands, if no page shows them.
        before: setup commands.
        shows: a pattern for the output of a command, keyed by the start of the command.
        after: commands that check the result.
        peers: the genuine programs that it needs.
        follows: the commands run until interrupted. Line N writes to the file ``followed-N``.
    """

    page: str
    section: str
    number: int = 0
    script: str = ""
    before: str = ""
    shows: dict[str, str] = field(default_factory=dict)
    after: str = ""
    peers: tuple[str, ...] = ()
    follows: bool = False


ONE = "gossip agent -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip\n"

ENCRYPTED = """gossip keygen >key
gossip agent -server -bootstrap -node=one -bind=10.0.0.1 -data-dir=/var/lib/gossip -encrypt-file=key
# on 10.0.0.2
gossip agent -node=two -bind=10.0.0.2 -data-dir=/var/lib/gossip -encrypt-file=key -retry-join=10.0.0.1
# on 10.0.0.1
"""

PAIR = """gossip agent -node=node1 -bind=10.0.0.1 -data-dir=/var/lib/gossip
# on 10.0.0.2
gossip agent -node=node2 -bind=10.0.0.2 -data-dir=/var/lib/gossip -join=10.0.0.1
"""
